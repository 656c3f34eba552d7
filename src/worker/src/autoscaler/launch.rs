//! Builds worker command lines and describes existing workers.

use std::path::PathBuf;

use raftq_api::spec::exec_args::format_command_line;
use raftq_types::resources::{GPU, ResourceRequests, Supplies, Supply, format_milli};

use super::{partition::SHUTDOWN_MARGIN_S, size::WorkerSize};

/// How long an idle worker waits for more jobs, which is cheaper than starting a new worker.
const IDLE_S: u64 = 30;

/// What all workers of one `raftq runners` have in common.
#[derive(Clone, Debug, Default)]
pub struct WorkerTemplate {
    /// The path to `raftq` on the batch system's machines.
    pub program: PathBuf,
    /// For `--server`.
    pub servers: String,
    pub ca: Option<PathBuf>,
    pub token_file: Option<PathBuf>,
    pub queues: Vec<String>,
    /// The name prefix that uniquely identifies these workers.
    pub prefix: String,
    /// The workers' log file.
    pub log: Option<PathBuf>,
    /// The named resources of every worker, other than GPUs.
    pub resources: Supplies,
    /// The additional variables that commands inherit from their worker.
    pub pass_env: Vec<String>,
    /// More arguments for `sbatch` or `bsub`.
    pub options: Vec<String>,
}

/// A worker as the batch system knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchJob {
    /// The ID used to withdraw the worker.
    pub id: String,
    pub size: WorkerSize,
    pub state: BatchJobState,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchJobState {
    /// The worker is waiting for a machine.
    Pending,
    Running,
    /// The batch system has suspended the worker on its machine, so the worker cannot claim jobs.
    Suspended,
    /// The worker will not be scheduled until it is released manually. The string is the reason.
    Held(String),
}

impl WorkerTemplate {
    /// The name of workers of this size in the batch system.
    pub fn name(&self, size: WorkerSize) -> String {
        format!("{}{size}", self.prefix)
    }

    /// Parses the size from a name that starts with [`Self::name`]. Returns `None` if the prefix does not match. An
    /// unrecognized size maps to the default size, which no job requests.
    pub fn parse_size(&self, name: &str) -> Option<WorkerSize> {
        let size = name.strip_prefix(&self.prefix)?.split(['-', '[']).next().unwrap_or_default();
        Some(size.parse().unwrap_or_default())
    }

    /// Whether a worker with enough GPUs can run a job with these requests.
    pub fn provides(&self, requests: &ResourceRequests) -> bool {
        requests.iter().all(|(name, amount)| **name == *GPU || *amount <= self.resources.largest_request(name))
    }

    /// The arguments of a worker, except for its name and its GPUs. `time_s` is how long its allocation lasts.
    pub fn arguments(&self, size: WorkerSize, time_s: Option<u64>) -> Vec<String> {
        let mut words =
            ["worker", "--server", &self.servers, "--queue", &self.queues.join(",")].map(str::to_owned).to_vec();
        for (flag, file) in [("--ca", &self.ca), ("--token-file", &self.token_file)] {
            words.extend(file.iter().flat_map(|file| [flag.to_owned(), file.display().to_string()]));
        }
        let WorkerSize { cores, ram_mb, .. } = size;
        // Each worker runs one job at a time, so that job counts translate directly into worker counts.
        words.extend(["--slots", "1", "--cores", &cores.to_string(), "--ram", &ram_mb.to_string()].map(str::to_owned));
        // Otherwise, a large worker would run small jobs while the job that it was started for waits.
        words.push("--largest-first".to_owned());
        for (name, supply) in &self.resources.0 {
            let amount =
                if let Supply::Amount(milli) = supply { format!("={}", format_milli(*milli)) } else { String::new() };
            words.push(format!("--resource={name}{amount}"));
        }
        words.extend(self.pass_env.iter().map(|name| format!("--pass-env={name}")));
        if let Some(time_s) = time_s {
            words.extend(["--max-time".to_owned(), format!("{}s", time_s.saturating_sub(SHUTDOWN_MARGIN_S).max(1))]);
        }
        words.extend(["--exit-when-idle".to_owned(), "--idle-time".to_owned(), format!("{IDLE_S}s")]);
        words
    }

    /// Returns a batch script that `exec`s the worker, so that signals reach the worker. `id` is a shell expression
    /// that expands to the entry's ID in the batch system.
    pub fn script(&self, size: WorkerSize, time_s: u64, id: &str) -> String {
        let program = self.program.display().to_string();
        let mut words = [vec![program], self.arguments(size, Some(time_s))].concat();
        if size.gpus > 0 {
            // The batch system lists the allocation's devices in the worker's environment.
            words.extend(["--gpus", "auto"].map(str::to_owned));
        }
        let line = format_command_line(words.iter().map(String::as_str));
        format!("#!/bin/sh\nexec {line} --name \"{}-{id}\"\n", self.name(size))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_for_gpu_size_offers_devices_and_named_resources() {
        let resources = Supplies([("avx512".into(), Supply::Label), ("io".into(), Supply::Amount(1500))].into());
        let launch = WorkerTemplate { resources, ..WorkerTemplate::default() };
        let script = launch.script("c1m1024t0g2".parse().expect("a size"), 600, "1");
        assert!(
            ["--gpus auto", "--resource=avx512", "--resource=io=1.5"].iter().all(|flag| script.contains(flag)),
            "{script}"
        );
        assert!(launch.provides(&[(GPU.into(), 2000), ("io".into(), 1000)].into()));
        assert!(!launch.provides(&[("io".into(), 2000)].into()) && !launch.provides(&[("fpga".into(), 1000)].into()));
    }

    #[test]
    fn script_starts_a_worker() {
        let launch = WorkerTemplate {
            program: "/opt/it's/raftq".into(),
            servers: "n1:7401,n2:7401".into(),
            ca: Some("/etc/ca.pem".into()),
            token_file: Some("/etc/token".into()),
            queues: vec!["etl".into(), "x$y".into()],
            prefix: "raftq-12ab-".into(),
            ..WorkerTemplate::default()
        };
        let size = "c2m4096t60".parse().expect("a size");
        let expected = "#!/bin/sh\nexec '/opt/it'\"'\"'s/raftq' worker --server n1:7401,n2:7401 --queue 'etl,x$y' --ca /etc/ca.pem --token-file /etc/token \
                        --slots 1 --cores 2 --ram 4096 --largest-first --max-time 5400s --exit-when-idle --idle-time 30s --name \"raftq-12ab-c2m4096t60-$ID\"\n";
        assert_eq!(launch.script(size, 5520, "$ID"), expected);
        for (name, expected) in [
            ("raftq-12ab-c2m4096t60", Some(size)),
            ("raftq-12ab-c2m4096t60-17_3", Some(size)),
            ("raftq-12ab-c2m4096t60[3]", Some(size)),
            ("raftq-12ab-later", Some(WorkerSize::default())),
            ("raftq-12ac-c2m4096t60", None),
        ] {
            assert_eq!(launch.parse_size(name), expected, "{name}");
        }
    }
}
