//! The commands that run under leases, and their events.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use raftq_types::{
    ids::{JobId, LeaseId},
    job::CancelSignal,
};

use crate::{
    AttemptOutcome, AttemptReport, CancelMode, FailureReason, Runner, Task, TaskHandle, TaskUpdates,
    resources::ResourceAssignment,
};

/// How long a command runs before its process ID is reported to the queue.
const PID_REPORT_DELAY: Duration = Duration::from_millis(100);
/// How long a failed command's report waits for [`PeerFileProbe`], which checks the job's paths and can block on them.
const PEER_PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// An event that a lease holder must handle.
pub enum TaskEvent {
    /// The command has been running for [`PID_REPORT_DELAY`]. Most commands exit sooner, and their report includes the
    /// process ID.
    StillRunning(LeaseId),
    /// The command has sent log lines, progress or a checkpoint.
    Updated(LeaseId),
    /// The command's entire process tree is gone. Another machine may have the files that were missing here.
    Exited(LeaseId, Arc<AttemptReport>, FoundOnPeer),
    /// It is time to check the GPUs that other processes have locked.
    GpuCheckDue,
}

/// Whether another machine is known to have the files that a command could not find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundOnPeer(pub bool);

/// Checks whether another machine has the missing files of an op that failed for the given reason.
pub type PeerFileProbe = Arc<dyn Fn(JobId, u32, FailureReason) -> BoxFuture<'static, bool> + Send + Sync>;

pub struct LeasedTasks {
    runner: Runner,
    peer_probe: Option<PeerFileProbe>,
    /// Filled only if there is a peer probe.
    ops: BTreeMap<LeaseId, JobOp>,
    handles: BTreeMap<LeaseId, TaskHandle>,
    /// One future for each running task, which completes with that task's next event.
    events: FuturesUnordered<BoxFuture<'static, TaskEvent>>,
    /// Signals for jobs that were canceled before they started here.
    early_stops: BTreeMap<LeaseId, CancelSignal>,
}

#[derive(Clone, Copy)]
struct JobOp {
    job: JobId,
    op: u32,
}

impl LeasedTasks {
    pub fn new(runner: Runner, peer_probe: Option<PeerFileProbe>) -> Self {
        Self {
            runner,
            peer_probe,
            ops: BTreeMap::new(),
            handles: BTreeMap::new(),
            events: FuturesUnordered::new(),
            early_stops: BTreeMap::new(),
        }
    }

    /// Starts a task once the commands of `earlier_leases` have exited.
    pub fn start(&mut self, task: Task, assignment: ResourceAssignment, earlier_leases: &[LeaseId]) -> TaskHandle {
        let lease = task.lease;
        if self.peer_probe.is_some() {
            self.ops.insert(lease, JobOp { job: task.job, op: task.op });
        }

        let earlier_runs = earlier_leases.iter().filter_map(|earlier| self.handles.get(earlier)).cloned().collect();
        let handle = self.runner.run_with(task, assignment, earlier_runs);
        self.events.push(self.next_event_of(lease, handle.clone()));
        self.handles.insert(lease, handle.clone());

        // One response can both grant and cancel a job, and the holder applies stops before its caller starts jobs.
        if let Some(signal) = self.early_stops.remove(&lease) {
            self.cancel(lease, signal);
        }
        handle
    }

    /// Returns the next event. Waits indefinitely while no command is running.
    pub async fn next(&mut self) -> TaskEvent {
        let Some(event) = self.events.next().await else { return std::future::pending().await };

        // The task's future is used up, so a task that is still running needs a new one.
        match &event {
            TaskEvent::StillRunning(lease) | TaskEvent::Updated(lease) => {
                let event = self.handles.get(lease).map(|handle| self.next_event_of(*lease, handle.clone()));
                self.events.extend(event);
            }
            TaskEvent::Exited(..) | TaskEvent::GpuCheckDue => {}
        }
        event
    }

    pub fn take_updates(&self, lease: LeaseId) -> TaskUpdates {
        self.handles.get(&lease).map_or_default(TaskHandle::take_updates)
    }

    /// The process id of a command that has a process.
    pub fn pid(&self, lease: LeaseId) -> Option<u32> {
        u32::try_from(self.handles.get(&lease)?.pid()?).ok()
    }

    /// Whether a finished command wrote more output than its report holds.
    pub fn has_long_output(&self, lease: LeaseId) -> bool {
        self.runner.last_tail(lease).is_some()
    }

    pub fn forget(&mut self, lease: LeaseId) {
        self.handles.remove(&lease);
        self.ops.remove(&lease);
        self.early_stops.remove(&lease);
    }

    fn next_event_of(&self, lease: LeaseId, handle: TaskHandle) -> BoxFuture<'static, TaskEvent> {
        let peer_probe = self.peer_probe.clone().zip(self.ops.get(&lease).copied());
        Box::pin(async move {
            tokio::select! {
                biased;
                report = handle.wait() => {
                    let found_on_peer = match peer_probe {
                        Some((probe, op)) => probe_peers(probe, op, report.outcome).await,
                        None => FoundOnPeer(false),
                    };
                    TaskEvent::Exited(lease, report, found_on_peer)
                }
                () = wait_until_pid_due(&handle) => TaskEvent::StillRunning(lease),
                () = handle.wait_for_updates() => TaskEvent::Updated(lease),
            }
        })
    }

    pub fn cancel(&mut self, lease: LeaseId, signal: CancelSignal) {
        let Some(handle) = self.handles.get(&lease) else {
            self.early_stops.insert(lease, signal);
            return;
        };
        handle.cancel(match signal {
            CancelSignal::Term => CancelMode::Term,
            CancelSignal::Kill => CancelMode::Kill,
        });
    }

    pub fn time_out(&self, lease: LeaseId) {
        if let Some(handle) = self.handles.get(&lease) {
            handle.time_out();
        }
    }

    pub fn grace(&self, lease: LeaseId) -> Option<Duration> {
        self.handles.get(&lease)?.grace()
    }

    pub fn interrupt(&self, lease: LeaseId, grace: Duration) {
        if let Some(handle) = self.handles.get(&lease) {
            handle.interrupt(grace);
        }
    }
}

async fn probe_peers(probe: PeerFileProbe, JobOp { job, op }: JobOp, outcome: AttemptOutcome) -> FoundOnPeer {
    match outcome {
        AttemptOutcome::Failure(reason) if reason.may_be_machine_specific() => {
            FoundOnPeer(tokio::time::timeout(PEER_PROBE_TIMEOUT, probe(job, op, reason)).await.unwrap_or(false))
        }
        _ => FoundOnPeer(false),
    }
}

async fn wait_until_pid_due(handle: &TaskHandle) {
    tokio::time::sleep(PID_REPORT_DELAY).await;
    handle.wait_until_started().await;
}
