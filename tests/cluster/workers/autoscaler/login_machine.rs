//! The autoscaler on a machine that must run no jobs, and whose loopback addresses the workers cannot reach.

use crate::harness::{BINARY, Cli, Cluster, Tier, docs::examples::console_blocks, skip, slurm::Slurm};

/// Runs the autoscaler without any of Slurm's commands, and returns its error.
fn rejection(cluster: &Cluster, server: &str) -> String {
    let runners = Cli::of_program("timeout", &["20", "env", "PATH=/nonexistent", BINARY, "runners", "--via", "slurm"]);
    let output = runners.current_dir(cluster.directory()).servers(server).run();
    assert_eq!(output.code, 2, "{output:?}");
    output.stderr
}

#[test]
fn autoscale_with_only_loopback_addresses_is_rejected() {
    let cluster = Cluster::of_one();

    let error = rejection(&cluster, &cluster.node(1).api);

    assert!(error.contains("other machines cannot reach the cluster"), "{error}");
}

#[test]
fn personal_cluster_on_slurm_runs_jobs_only_on_compute_machines() {
    let packages = match Slurm::find_packages() {
        Ok(packages) => packages,
        Err(reason) => return skip(Tier::Release, &reason),
    };
    let guide = console_blocks("docs/guides/slurm-and-lsf.md", "").swap_remove(0);
    assert!(guide.len() <= 5);
    let commands: Vec<&str> = guide.iter().map(|example| example.command.as_str()).collect();
    let script = format!(
        "set -e\n{}\nraftq pool resize 1; raftq pool activate; ! timeout 20 raftq runners --via slurm",
        commands.join("\n")
    );

    let site = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/workers/autoscaler/slurm-site");
    let output = Cli::of_program(site, &[&packages.display().to_string(), BINARY, &script]).run_ok();

    assert!(output.stdout.lines().any(|line| line == "compute-1"), "{output:?}");
    assert!(output.stderr.contains("the built-in pool would run jobs of queue 'default'"), "{output:?}");
}
