//! Maintains the worker's registry entry: its name, capacity and liveness.

use std::{cell::Cell, sync::Arc, time::Duration};

use super::{
    config::WorkerContext,
    gpu_overlap::{self, GpuHardware},
};
use raftq_api::{
    FreeSpec, LOSES_OUTPUT, NamedResources, WorkerRequest,
    endpoints::{ListWorkers, RemoveWorker},
};
use raftq_client::ClientError;
use raftq_output::OutputStore;
use raftq_types::{error_code::ErrorCode, resources::Supplies};
use serde_json::{Map, Value};
use tokio::time::{Instant, MissedTickBehavior};

use crate::{Capacity, registration::put_entry};

/// The web UI marks a worker as silent when a heartbeat is 5 s late. The entry expires about a minute later.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
pub const TTL_MS: u64 = raftq_types::runner::REGISTRATION_TTL_MS;
/// How often an active worker refreshes the member list, because an operator can replace all nodes in quick succession.
const MEMBER_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// How long a worker counts as active after its start or its last job. This is longer than any pause of the event loop
/// while the worker holds jobs.
const ACTIVE_PERIOD: Duration = Duration::from_secs(60);
const MEMBER_REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a heartbeat. The next heartbeat supersedes a late one.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of the final request if the previous request failed. The nodes may have recovered or may stay down.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(1);

/// The disk space that is reported to the registry. Small changes are not reported, because each change can make the
/// cluster rescan all waiting jobs.
pub struct ReportedDiskSpace {
    now_mb: Cell<u64>,
    reported_mb: Cell<u64>,
}

impl ReportedDiskSpace {
    pub fn new(mb: u64) -> Self {
        Self { now_mb: Cell::new(mb), reported_mb: Cell::new(mb) }
    }

    /// Records the space available to jobs, including the space that running jobs may have used.
    pub fn update(&self, mb: u64) {
        self.now_mb.set(mb);
    }

    fn value_to_report(&self) -> u64 {
        let now_mb = self.now_mb.get();
        let reported_mb = self.reported_mb.get();
        if now_mb.abs_diff(reported_mb) > reported_mb / 10 {
            self.reported_mb.set(now_mb);
        }
        self.reported_mb.get()
    }
}

/// Tracks whether this machine recently lost command output, which the nodes cannot observe.
pub struct OutputLoss {
    outputs: Option<Arc<OutputStore>>,
    /// The number of lost bytes at the last check, and when that number last increased.
    last_loss: Cell<(u64, Option<Instant>)>,
}

impl OutputLoss {
    /// How long a loss is reported, so that a metrics collector has time to see it.
    const REPORT_DURATION: Duration = Duration::from_mins(15);

    pub fn for_outputs(outputs: Option<&Arc<OutputStore>>) -> Self {
        Self { outputs: outputs.cloned(), last_loss: Cell::default() }
    }

    fn is_recent(&self) -> bool {
        let bytes = self.outputs.as_ref().map_or(0, |outputs| outputs.lost_bytes());
        if bytes > self.last_loss.get().0 {
            self.last_loss.set((bytes, Some(Instant::now())));
        }
        self.last_loss.get().1.is_some_and(|at| at.elapsed() < Self::REPORT_DURATION)
    }
}

pub struct Registration<'a> {
    pub context: WorkerContext<'a>,
    pub name: String,
    pub host: String,
    /// Distinguishes this process from an earlier process with the same name, host and process ID.
    pub instance: String,
    pub capacity: Capacity,
    pub named_resources: Supplies,
    pub gpu_ids: Vec<std::sync::Arc<str>>,
    pub gpu_hardware: Option<GpuHardware>,
    /// When the worker started or last held a job.
    pub active_at: &'a Cell<Instant>,
    pub disk: &'a ReportedDiskSpace,
    pub loss: OutputLoss,
    pub queues: Vec<String>,
    pub kinds: Vec<String>,
    /// The maximum run time of the first job that the worker claims.
    pub time_s: Option<u64>,
    /// Whether the cluster has ever confirmed the entry.
    pub was_confirmed: Cell<bool>,
}

impl Registration<'_> {
    /// Sends heartbeats and never returns. A worker without an entry still runs jobs. Between
    /// heartbeats, refreshes the member list for the worker and its commands, which also detects a frozen leader. That
    /// takes only a trivial request if the cluster lists its members in a header. An idle worker refreshes only after a
    /// change of leader, because a cluster can have thousands of them. Its heartbeats serve both purposes, unless the
    /// cluster is too old to list its members.
    pub async fn run(&self) {
        let client = self.context.client;
        let mut heartbeat = tokio::time::interval(HEARTBEAT_INTERVAL);
        let mut members = tokio::time::interval(MEMBER_REFRESH_INTERVAL);
        members.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let mut refreshed_from = client.current();
        let mut is_refresh_due = false;
        let mut unchecked_gpus = self.gpu_hardware.as_ref();
        loop {
            tokio::select! {
                biased;
                _ = heartbeat.tick() => {
                    if let Err(error) = self.renew().await {
                        self.note_failure(&error);
                    } else if let Some(gpus) = unchecked_gpus.take() {
                        gpus.warn_about_overlap(self.context).await;
                    }
                    is_refresh_due = !client.has_member_list();
                }
                _ = members.tick() => {
                    let is_idle = self.active_at.get().elapsed() > ACTIVE_PERIOD;
                    if !is_refresh_due && is_idle && client.current() == refreshed_from {
                        continue;
                    }

                    is_refresh_due = false;
                    refreshed_from = client.current();
                    let deadline = Instant::now() + MEMBER_REFRESH_TIMEOUT;
                    client.learn_members(deadline).await;
                    // The leader may be frozen. A write finds its successor, and the worker's long polls then follow.
                    if Instant::now() >= deadline {
                        heartbeat.reset_immediately();
                    }
                }
            }
        }
    }

    fn note_failure(&self, error: &ClientError) {
        // The first claim fails for the same invalid name, and ends the worker with that error.
        if let ClientError::Refused(error) = error
            && error.code == ErrorCode::Invalid
            && error.details.get("field").is_some_and(|field| field == "queues" || field == "kinds")
        {
            return;
        }
        self.context
            .observer
            .note(&format!("cannot register this worker, so `raftq worker list` might not list it: {error}"));
    }

    async fn renew(&self) -> Result<(), ClientError> {
        let capacity = Capacity { disk_mb: self.disk.value_to_report(), ..self.capacity };
        let entry = WorkerRequest {
            kind: Some("runner".to_owned()),
            host: Some(self.host.clone()),
            pid: Some(std::process::id()),
            instance: Some(self.instance.clone()),
            version: Some(env!("CARGO_PKG_VERSION").to_owned()),
            slots: Some(self.capacity.slots),
            resources: Some(FreeSpec::from(capacity.to_claim_resources(self.time_s))),
            named_resources: NamedResources::from(self.named_resources.clone()),
            gpu_ids: self.gpu_ids.clone(),
            metadata: Some(self.metadata()),
            ttl_ms: Some(TTL_MS),
            queues: Some(self.queues.iter().map(|queue| queue.as_str().into()).collect()),
            kinds: Some(crate::claimable_kinds(&self.kinds).into_iter().map(Into::into).collect()),
        };

        put_entry(self.context.client, &self.name, entry, HEARTBEAT_TIMEOUT).await?;
        self.was_confirmed.set(true);
        self.context.observer.worker_registered();
        Ok(())
    }

    fn metadata(&self) -> Map<String, Value> {
        let mut metadata: Map<String, Value> = Map::from_iter([
            ("queues".to_owned(), self.queues.clone().into()),
            ("kinds".to_owned(), self.kinds.clone().into()),
            ("heartbeat_ms".to_owned(), (HEARTBEAT_INTERVAL.as_millis() as u64).into()),
        ]);
        if self.loss.is_recent() {
            metadata.insert(LOSES_OUTPUT.to_owned(), true.into());
        }
        if let Some(gpus) = &self.gpu_hardware {
            metadata.insert(gpu_overlap::METADATA_KEY.to_owned(), serde_json::json!(gpus));
        }
        metadata
    }

    /// Removes the entry. An expired entry is treated as removed. An entry of another process with the same name is
    /// kept, because the worker may have been restarted during this shutdown.
    pub async fn remove(&self) -> Result<(), ClientError> {
        let client = self.context.client;
        let timeout = client.unserved_since().map_or(HEARTBEAT_TIMEOUT, |_| DEREGISTER_TIMEOUT);
        // A work-only token cannot list workers. In that case, remove the entry anyway: a new process soon registers
        // again.
        let known = client.endpoint(ListWorkers).deadline(Instant::now() + timeout).send().await.unwrap_or_default();
        if known.workers.iter().any(|entry| entry.id == self.name && entry.pid != Some(std::process::id())) {
            return Ok(());
        }
        match client.endpoint(RemoveWorker(self.name.clone())).deadline(Instant::now() + timeout).send_raw().await {
            Err(error) if error.code() != Some(ErrorCode::NotFound.as_str()) => Err(error),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_space_is_reported_again_after_ten_percent_change() {
        let disk = ReportedDiskSpace::new(1_000);
        for (now_mb, reported_mb) in
            [(1_000, 1_000), (900, 1_000), (899, 899), (980, 899), (1_000, 1_000), (0, 0), (1, 1)]
        {
            disk.update(now_mb);
            assert_eq!(disk.value_to_report(), reported_mb, "{now_mb}");
        }
    }
}
