//! Uses the local machine as a batch system. Workers are processes, limited by the machine's capacity.
//!
//! Workers are identified by their command lines, so a restarted `raftq runners` finds its existing workers.

use std::{
    fs::{self, OpenOptions},
    process::Stdio,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::process::Command;

use super::exec::BackendError;
use crate::{
    Capacity,
    autoscaler::{
        launch::{BatchJob, BatchJobState, WorkerTemplate},
        partition::Partition,
        setup,
        size::WorkerSize,
    },
    resources::Gpus,
    sys::procfs,
};

pub async fn partitions() -> Vec<Partition> {
    let machine = Capacity::detect(&std::env::temp_dir());
    let cores = Some(machine.cores_milli / 1000);
    let ram_mb = Some(machine.ram_mb);
    let gpus = Some(Gpus::visible_ids().await.len() as u64);
    vec![Partition { name: "this machine".to_owned(), is_default: true, cores, ram_mb, gpus, ..Partition::default() }]
}

pub fn list_workers(launch: &WorkerTemplate) -> Vec<BatchJob> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let entry = |process: fs::DirEntry| {
        let id = process.file_name().into_string().ok().filter(|id| id.parse::<u32>().is_ok())?;
        // An exited process no longer has a command line.
        let line = fs::read(process.path().join("cmdline")).ok()?;
        Some(BatchJob::new(id, size(launch, &line)?, BatchJobState::Running))
    };
    processes.filter_map(entry).collect()
}

/// Parses the worker size from a command line. Returns `None` if the process is not one of our workers.
fn size(launch: &WorkerTemplate, line: &[u8]) -> Option<WorkerSize> {
    let words: Vec<&str> = line.split(|byte| *byte == 0).map(|word| std::str::from_utf8(word).unwrap_or("")).collect();
    let name = words.iter().position(|word| *word == "--name").and_then(|at| words.get(at + 1))?;
    launch.parse_size(name).filter(|_| words.get(1) == Some(&"worker") || words.get(3) == Some(&setup::SHELL_NAME))
}

/// Starts up to `count` workers, as the remaining capacity allows, and returns the number started.
pub async fn submit(launch: &WorkerTemplate, size: WorkerSize, count: u64) -> Result<u64, BackendError> {
    let machine = Capacity::detect(&std::env::temp_dir());
    let mut cores = machine.cores_milli / 1000;
    let mut ram_mb = machine.ram_mb;
    for entry in list_workers(launch) {
        cores = cores.saturating_sub(entry.size.cores);
        ram_mb = ram_mb.saturating_sub(entry.size.ram_mb);
    }

    let fitting = count.min(cores / size.cores.max(1)).min(ram_mb / size.ram_mb.max(1));
    if size.gpus == 0 {
        (0..fitting).try_for_each(|_| start(launch, size, &[]))?;
        return Ok(fitting);
    }

    let free_gpus = unassigned_gpus(launch).await;
    let assignments: Vec<&[String]> = free_gpus.chunks_exact(size.gpus as usize).take(fitting as usize).collect();
    assignments.iter().try_for_each(|gpus| start(launch, size, gpus))?;
    Ok(assignments.len() as u64)
}

/// Returns the IDs of the GPUs that are on no worker's command line.
async fn unassigned_gpus(launch: &WorkerTemplate) -> Vec<String> {
    let mut ids = Gpus::visible_ids().await;
    for worker in list_workers(launch) {
        let line = procfs::read(format!("/proc/{}/cmdline", worker.id)).unwrap_or_default();
        let assigned = line.split('\0').skip_while(|word| *word != "--gpus").nth(1).unwrap_or_default();
        ids.retain(|id| !assigned.split(',').any(|assigned| assigned == id));
    }
    ids
}

fn start(launch: &WorkerTemplate, size: WorkerSize, gpus: &[String]) -> Result<(), BackendError> {
    let spawn_error = |error: std::io::Error| {
        BackendError::OutcomeUnknown(format!("cannot start {}: {error}", launch.program.display()))
    };

    let words = launch.command_line(size, None);
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]);
    if !gpus.is_empty() {
        command.args(["--gpus", &gpus.join(",")]);
    }
    command.args(["--name", &format!("{}-{:08x}", launch.name(size), rand::random::<u32>())]);

    // Use a separate process group so that Ctrl-C reaches only this process, which then stops the workers.
    command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).env_remove("NOTIFY_SOCKET");
    if let Some(log) = &launch.log {
        let log = OpenOptions::new().create(true).append(true).open(log);
        command.stderr(
            log.map_err(|error| BackendError::OutcomeUnknown(format!("cannot open the workers' log file: {error}")))?,
        );
    }

    // The runtime reaps the process after it exits.
    command.spawn().map(drop).map_err(spawn_error)
}

/// Sends SIGTERM to all workers, which finish or release their jobs. Returns the number of workers.
pub fn stop(launch: &WorkerTemplate) -> usize {
    let workers = list_workers(launch);
    for worker in &workers {
        let pid = worker.id.parse().expect("the id of a local worker is a number");
        // The worker may have already exited.
        let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
    }
    workers.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_are_identified_by_command_line() {
        let launch = WorkerTemplate { prefix: "raftq-1-".into(), ..WorkerTemplate::default() };
        for (line, is_ours) in [
            ("/bin/raftq worker --slots 1 --name raftq-1-c1m1024t0-ab", true),
            ("/bin/raftq worker --name raftq-2-c1m1024t0-ab", false),
            ("/bin/raftq workers --name raftq-1-c1m1024t0-ab", false),
            ("bash -c script raftq-setup /bin/raftq worker --name raftq-1-c1m1024t0-ab", true),
            ("/bin/raftq worker --name", false),
            ("", false),
        ] {
            assert_eq!(size(&launch, line.replace(' ', "\0").as_bytes()).is_some(), is_ours, "{line}");
        }
        assert_eq!(list_workers(&launch), []);
    }

    #[tokio::test]
    async fn machine_has_capacity_for_a_worker() {
        let machine = &partitions().await[0];
        assert!(machine.cores >= Some(1), "{machine:?}");
        assert!(machine.ram_mb > Some(0), "{machine:?}");
        assert!(machine.time_s.is_none(), "{machine:?}");
    }
}
