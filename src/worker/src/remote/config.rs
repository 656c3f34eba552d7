//! What the program that embeds a remote worker provides: settings, a client, and an observer.

use std::{path::PathBuf, time::Duration};

use raftq_api::{ClaimedJob, Cores, LeasesAnswer, LeasesRequest};
use raftq_client::Client;

/// The settings of a remote worker. A capacity that is `None` defaults to that of the whole machine.
#[derive(Clone, Debug)]
pub struct RemoteWorkerConfig {
    /// Defaults to `HOST-PID`.
    pub name: Option<String>,
    pub queues: Vec<String>,
    pub kinds: Vec<String>,
    pub slots: Option<u32>,
    pub cores: Option<Cores>,
    pub ram_mb: Option<u64>,
    pub disk_mb: Option<u64>,
    /// The lifetime of the worker. The worker claims no job that needs more than the remaining time.
    pub max_time: Option<Duration>,
    pub exit_when_idle: bool,
    /// With `exit_when_idle`, how long the worker waits for more jobs.
    pub idle_time: Option<Duration>,
    /// Overrides the lease duration of each job.
    pub lease: Option<Duration>,
}

/// The worker's connections to the outside.
#[derive(Clone, Copy)]
pub struct WorkerContext<'a> {
    pub client: &'a Client,
    /// The CA file that commands use to reach the cluster.
    pub ca: Option<&'a PathBuf>,
    pub observer: &'a dyn Observer,
}

/// Receives the events of a worker. The worker's loop calls each method directly, so no method may block.
pub trait Observer {
    /// Reports a problem or a change of state to the operator.
    fn note(&self, message: &str);
    /// The worker starts to claim jobs.
    fn worker_started(&self, queues: &[String], slots: u32);
    fn job_started(&self, job: &ClaimedJob);
    /// The cluster has responded to a batch of lease operations.
    fn leases_reported(&self, request: &LeasesRequest, response: &LeasesAnswer);
    /// A claim or a batch of lease operations has succeeded.
    fn request_succeeded(&self, client: &Client);
}
