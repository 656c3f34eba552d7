//! The commands that run under leases, and their events.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use raftq_types::{
    ids::{JobId, LeaseId},
    job::CancelSignal,
};

use crate::{Cancel, Handle, Outcome, Reason, Report, Runner, Task, Updates};

/// How long a command runs before its process ID is reported to the queue.
const NAMED_AFTER: Duration = Duration::from_millis(100);
/// How long a failed command's report waits for [`AskOthers`], which checks the job's paths and can block on them.
const ASK_OTHERS_TIMEOUT: Duration = Duration::from_secs(5);

/// An event of a running command.
pub enum RunEvent {
    /// The command has been running for [`NAMED_AFTER`]. Most commands exit sooner, and their report includes the
    /// process ID.
    LivesOn(LeaseId),
    /// The command has sent log lines, progress or a checkpoint.
    Told(LeaseId),
    /// The command's entire process tree is gone. Another machine may have the files that were missing here.
    Ended(LeaseId, Arc<Report>, HadElsewhere),
}

/// Whether another machine is known to have the files that a command could not find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HadElsewhere(pub bool);

/// Checks whether another machine has the missing files of an op that failed for the given reason.
pub type AskOthers = Arc<dyn Fn(JobId, u32, Reason) -> BoxFuture<'static, bool> + Send + Sync>;

pub struct LeaseRuns {
    runner: Runner,
    ask_others: Option<AskOthers>,
    ops: BTreeMap<LeaseId, (JobId, u32)>,
    handles: BTreeMap<LeaseId, Handle>,
    events: FuturesUnordered<BoxFuture<'static, RunEvent>>,
    /// Signals for jobs that were canceled before they started here.
    early_stops: BTreeMap<LeaseId, CancelSignal>,
}

impl LeaseRuns {
    pub fn new(runner: Runner, ask_others: Option<AskOthers>) -> Self {
        Self {
            runner,
            ask_others,
            ops: BTreeMap::new(),
            handles: BTreeMap::new(),
            events: FuturesUnordered::new(),
            early_stops: BTreeMap::new(),
        }
    }

    pub fn start(&mut self, task: Task) -> Handle {
        let (lease, op) = (task.lease, (task.job, task.op));
        let handle = self.runner.run(task);
        if self.ask_others.is_some() {
            self.ops.insert(lease, op);
        }
        self.events.push(self.listen(lease, handle.clone()));
        self.handles.insert(lease, handle.clone());
        if let Some(signal) = self.early_stops.remove(&lease) {
            self.cancel(lease, signal);
        }
        handle
    }

    /// Returns the next event. Waits indefinitely while no command is running.
    pub async fn next(&mut self) -> RunEvent {
        let Some(event) = self.events.next().await else { return std::future::pending().await };
        match &event {
            RunEvent::LivesOn(lease) | RunEvent::Told(lease) => {
                let event = self.handles.get(lease).map(|handle| self.listen(*lease, handle.clone()));
                self.events.extend(event);
            }
            RunEvent::Ended(..) => {}
        }
        event
    }

    pub fn take_updates(&self, lease: LeaseId) -> Updates {
        self.handles.get(&lease).map(Handle::take_updates).unwrap_or_default()
    }

    /// The process id of a command that has a process.
    pub fn pid(&self, lease: LeaseId) -> Option<u32> {
        u32::try_from(self.handles.get(&lease)?.pid()?).ok()
    }

    /// Whether a finished command wrote more output than its report holds.
    pub fn wrote_much(&self, lease: LeaseId) -> bool {
        self.runner.last_tail(lease).is_some()
    }

    pub fn forget(&mut self, lease: LeaseId) {
        self.handles.remove(&lease);
        self.ops.remove(&lease);
        self.early_stops.remove(&lease);
    }

    fn listen(&self, lease: LeaseId, handle: Handle) -> BoxFuture<'static, RunEvent> {
        let ask_others = self.ask_others.clone().zip(self.ops.get(&lease).copied());
        Box::pin(async move {
            tokio::select! {
                biased;
                report = handle.wait() => {
                    let had_elsewhere = match (report.outcome, ask_others) {
                        (Outcome::Failure(reason), Some((ask, (job, op)))) if reason.may_be_the_machine() => {
                            tokio::time::timeout(ASK_OTHERS_TIMEOUT, ask(job, op, reason)).await.unwrap_or(false)
                        }
                        _ => false,
                    };
                    RunEvent::Ended(lease, report, HadElsewhere(had_elsewhere))
                }
                () = lives_on(&handle) => RunEvent::LivesOn(lease),
                () = handle.updated() => RunEvent::Told(lease),
            }
        })
    }

    pub fn cancel(&mut self, lease: LeaseId, signal: CancelSignal) {
        let Some(handle) = self.handles.get(&lease) else {
            self.early_stops.insert(lease, signal);
            return;
        };
        handle.cancel(match signal {
            CancelSignal::Term => Cancel::Term,
            CancelSignal::Kill => Cancel::Kill,
        });
    }

    pub fn interrupt(&self, lease: LeaseId, grace: Duration) {
        if let Some(handle) = self.handles.get(&lease) {
            handle.interrupt(grace);
        }
    }
}

async fn lives_on(handle: &Handle) {
    tokio::time::sleep(NAMED_AFTER).await;
    handle.started().await;
}
