//! Follows docs/operations/deployment.md on four simulated machines.

use crate::harness::{
    SETTLE,
    docs::{examples::console_blocks, operations::commands},
    eventually,
    machines::Machines,
    skip_unless_root,
};

const PAGE: &str = "docs/operations/deployment.md";

#[test]
fn follow_deployment_guide_runs_jobs_through_failover_and_renewal() {
    if skip_unless_root() {
        return;
    }
    let guide: Vec<_> = console_blocks(PAGE, "\n## Three machines from scratch\n").into_iter().flatten().collect();
    let [_install, init, join_node, join_worker, status, submit, ..] = &guide[..] else { panic!("steps are missing") };
    let machines = Machines::start(4);
    let run = |machine: usize, line: &str| machines.shell(machine, line).run_ok().stdout;

    let printed = run(1, &format!("{} --lifetime 45s", init.command));
    assert!(printed.starts_with(&init.printed[..2].join("\n")), "{printed}");
    let pasted = |documented: &str| {
        let start = documented.strip_suffix("TOKEN").unwrap();
        printed.lines().map(str::trim).find(|line| line.starts_with(start)).expect("the command is printed")
    };
    run(2, pasted(&join_node.command));
    run(3, pasted(&join_node.command));
    run(4, pasted(&join_worker.command));
    assert_eq!(run(1, &status.command).matches("\tvoter\t").count(), 3);
    assert_eq!(run(1, &submit.command), "hello\n");

    let [ca, token] = commands("Connect applications");
    run(1, &ca);
    run(1, &token);
    let application = "raftq --server 10.0.0.2:7401 --ca api-ca.pem";
    run(1, &format!("{application} --token-file ci-token submit --queue later -- true"));
    for (line, error) in [(application, "requires a token"), ("raftq --server 10.0.0.2:7401", "TLS")] {
        // The login in this user's home directory would supply the CA and a token.
        let rejected = machines.shell(1, &format!("HOME=/nonexistent {line} list")).run();
        assert_ne!(rejected.code, 0, "{rejected:?}");
        assert!(rejected.stderr.contains(error), "{rejected:?}");
    }

    // One attempt of a job outlasts the leader, and the renewal of a certificate and of the worker's token.
    let wait = "cd /var/lib/raftq-worker; echo run >>runs; until [ -e release ]; do sleep 0.1; done";
    let job = run(1, &format!("raftq submit --cwd / --lease 60s --shell '{wait}'"));
    let read = |machine: usize, path: &str| machines.shell(machine, &format!("sudo cat {path}")).run().stdout;
    eventually("the job runs", SETTLE, || (!read(4, "/var/lib/raftq-worker/runs").is_empty()).then_some(()));
    run(1, "raftq --timeout 60s cluster transfer 1");
    run(1, "sudo systemctl kill raftq");
    let files = [(2, "/var/lib/raftq/pki/api.pem"), (4, "/var/lib/raftq-worker/credentials/token")];
    let before = files.map(|(machine, path)| read(machine, path));
    for ((machine, path), before) in files.into_iter().zip(before) {
        eventually(&format!("{path} is renewed"), 2 * SETTLE, || (read(machine, path) != before).then_some(()));
    }
    run(4, "sudo touch /var/lib/raftq-worker/release");
    run(1, &format!("raftq --timeout 60s wait {job}"));
    assert_eq!(read(4, "/var/lib/raftq-worker/runs"), "run\n");

    // The dead node gets a new disk.
    let [new_node, new_worker] = commands("Add or replace machines");
    run(1, "sudo rm -r /var/lib/raftq");
    let joined = run(1, &format!("sudo {}", run(2, &new_node)));
    assert!(joined.contains("replaced\t1\n"), "{joined}");
    run(1, &format!("sudo {}", run(1, &new_worker)));
    assert_eq!(run(1, &status.command).matches("\tvoter\t").count(), 3);
}
