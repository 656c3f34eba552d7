//! A worker in an allocation that is about to expire.

use std::{fs, os::unix::fs::PermissionsExt, thread};

use crate::harness::{Cli, Cluster};

#[test]
fn worker_at_its_deadline_interrupts_job_unless_allocation_was_extended() {
    let cluster = Cluster::builder().nodes(1).start();
    let squeue = cluster.directory().join("squeue");
    fs::write(&squeue, "#!/bin/sh\necho $TIME_LEFT\n").unwrap();
    fs::set_permissions(&squeue, fs::Permissions::from_mode(0o755)).expect("the test owns the file");

    let directory = cluster.directory();
    let server = &cluster.node(1).api.clone();

    thread::scope(|scope| {
        for (queue, time_left, flags, is_saved) in [
            ("extended", "2:00:00", "--max-time 2h", true),
            ("unlimited", "UNLIMITED", "--max-time 10s --extend-with-allocation", true),
            ("unchanged", "0:14", "", false),
            ("limited", "2:00:00", "--max-time 10s", false),
        ] {
            // Of these 14 seconds, about six are for jobs.
            let line = format!(
                "job=$(raftq submit -q {queue} -- sleep 8); PATH=$PWD:$PATH TIME_LEFT={time_left} SLURM_JOB_ID=1 \
                 SLURM_JOB_END_TIME=$(($(date +%s) + 14)) raftq worker -q {queue} --exit-when-idle {flags} >&2; \
                 raftq --json show $job"
            );
            scope.spawn(move || {
                let output = Cli::in_shell("sh", &line).current_dir(directory).env("RAFTQ_SERVER", server).run_ok();
                assert_eq!(output.json()["status"] == "success", is_saved, "{output:?}");
                assert_eq!(output.stderr.contains("interrupting a job"), !is_saved, "{output:?}");
            });
        }
    });
}
