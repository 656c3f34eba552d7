//! Builds worker command lines and describes existing workers.

use std::path::PathBuf;

use raftq_api::spec::exec_args::format_command_line;
use raftq_types::resources::{GPU, ResourceRequests, Supplies, Supply, format_milli};

use super::{allocation_time::worker_lifetime_s, setup, shape::WorkerShape, size::WorkerSize};
use crate::SLOTS_MAX;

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
    /// The allowed partitions. An empty list allows all partitions.
    pub partitions: Vec<String>,
    /// Replaces `partitions` for workers with GPUs, unless empty.
    pub gpu_partitions: Vec<String>,
    pub gpu_model: Option<String>,
    /// A shell command that runs before each worker.
    pub setup: Option<String>,
    /// In order of preference.
    pub shapes: Vec<WorkerShape>,
}

/// A worker as the batch system knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchJob {
    /// The ID used to withdraw the worker.
    pub id: String,
    pub size: WorkerSize,
    pub state: BatchJobState,
    /// Why the worker has not started, unless it is simply waiting for its turn.
    pub reason: Option<String>,
    /// The comma-separated partitions and the time limit that were requested, if the batch system reports them.
    pub partitions: Option<String>,
    pub time_s: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchJobState {
    /// The worker is waiting for a machine.
    Pending,
    Running,
    /// The batch system has suspended the worker on its machine, so the worker cannot claim jobs.
    Suspended,
    /// The worker will not be scheduled until it is released manually.
    Held,
    /// The batch system has accepted the worker, but will never start it.
    Blocked(Obstacle),
}

/// The part of a request that a site's policy does not allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    TimeLimit,
    /// The partition does not admit this user or this size.
    Partition,
}

impl BatchJob {
    pub fn new(id: String, size: WorkerSize, state: BatchJobState) -> Self {
        Self { id, size, state, reason: None, partitions: None, time_s: None }
    }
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

    pub(super) fn shape(&self, size: WorkerSize) -> Option<&WorkerShape> {
        let id = size.shape?;
        self.shapes.iter().find(|shape| shape.id() == id)
    }

    /// Returns the named resources of a worker, other than GPUs.
    pub(super) fn resources_of(&self, size: WorkerSize) -> Supplies {
        let mut resources = self.resources.clone();
        resources.0.extend(self.shape(size).into_iter().flat_map(|shape| shape.resources.0.clone()));
        resources
    }

    /// Returns the largest supply of each named resource that any worker has, other than GPUs.
    pub(super) fn largest_resources(&self) -> Supplies {
        let mut largest = self.resources.clone();
        for (name, supply) in self.shapes.iter().flat_map(|shape| &shape.resources.0) {
            if supply.largest_request() > largest.largest_request(name) {
                largest.0.insert(name.clone(), supply.clone());
            }
        }
        largest
    }

    /// Whether a worker without a shape, but with enough GPUs, can run a job with these requests.
    pub fn provides(&self, requests: &ResourceRequests) -> bool {
        requests.iter().all(|(name, amount)| **name == *GPU || *amount <= self.resources.largest_request(name))
    }

    /// The command line of a worker, except for its name and its GPUs. `time_s` is how long its allocation lasts.
    pub fn command_line(&self, size: WorkerSize, time_s: Option<u64>) -> Vec<String> {
        let setup_commands = [self.setup.as_deref(), self.shape(size).and_then(|shape| shape.setup.as_deref())];
        let mut words = setup::command_prefix(&setup_commands.into_iter().flatten().collect::<Vec<_>>());
        words.push(self.program.display().to_string());
        words.extend(["worker", "--server", &self.servers, "--queue", &self.queues.join(",")].map(str::to_owned));
        for (flag, file) in [("--ca", &self.ca), ("--token-file", &self.token_file)] {
            words.extend(file.iter().flat_map(|file| [flag.to_owned(), file.display().to_string()]));
        }

        // After its large job, a worker runs as many small jobs as it has room for.
        let slots = if size.shape.is_none() { size.cores.min(SLOTS_MAX.into()).max(size.slots) } else { size.slots };
        if slots > size.slots {
            words.push("--reserve-default-share".to_owned());
        }
        for (flag, amount) in [("--slots", slots), ("--cores", size.cores), ("--ram", size.ram_mb)] {
            words.extend([flag.to_owned(), amount.to_string()]);
        }
        // Otherwise, the job that the worker was started for would keep waiting, and cause more workers of its size.
        // In a shape, a reservation protects such a job.
        if size.shape.is_none() {
            words.push("--start-with-largest".to_owned());
        }
        if size.gpus > 0 {
            words.push("--gpu-jobs-only".to_owned());
        }
        for (name, supply) in &self.resources_of(size).0 {
            let amount =
                if let Supply::Amount(milli) = supply { format!("={}", format_milli(*milli)) } else { String::new() };
            words.push(format!("--resource={name}{amount}"));
        }

        words.extend(self.pass_env.iter().map(|name| format!("--pass-env={name}")));

        if let Some(time_s) = time_s {
            words.extend(["--max-time".to_owned(), format!("{}s", worker_lifetime_s(time_s))]);
            words.push("--extend-with-allocation".to_owned());
        }
        words.extend(["--exit-when-idle".to_owned(), "--idle-time".to_owned(), format!("{IDLE_S}s")]);
        words
    }

    /// Returns a batch script that `exec`s the worker, so that signals reach the worker. `id` is a shell expression
    /// that expands to the entry's ID in the batch system.
    pub fn script(&self, size: WorkerSize, time_s: u64, id: &str) -> String {
        let mut words = self.command_line(size, Some(time_s));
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
        let script = launch.script("c1m1024t0g2".parse().unwrap(), 600, "1");
        assert!(
            ["--gpus auto", "--gpu-jobs-only", "--resource=avx512", "--resource=io=1.5"]
                .iter()
                .all(|flag| script.contains(flag)),
            "{script}"
        );
        assert!(launch.provides(&[(GPU.into(), 2000), ("io".into(), 1000)].into()));
        assert!(!launch.provides(&[("io".into(), 2000)].into()));
        assert!(!launch.provides(&[("fpga".into(), 1000)].into()));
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
        let size = "c2m4096t60".parse().unwrap();

        let expected = "#!/bin/sh\nexec '/opt/it'\"'\"'s/raftq' worker --server n1:7401,n2:7401 --queue 'etl,x$y' --ca /etc/ca.pem --token-file /etc/token \
                        --reserve-default-share --slots 2 --cores 2 --ram 4096 --start-with-largest --max-time 5400s --extend-with-allocation --exit-when-idle --idle-time 30s --name \"raftq-12ab-c2m4096t60-$ID\"\n";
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
