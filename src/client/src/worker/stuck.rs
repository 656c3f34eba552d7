//! Tracks the handlers that were told to stop but keep their slots, and ends the process if the application asked for that.

use std::{future::pending, time::Duration};

use raftq_api::{JobId, LeaseId};
use serde::Serialize;
use tokio::{runtime::Handle, sync::watch, time::timeout};

/// How long a handler can outlast its grace period before it counts as stuck.
pub(super) const STUCK_AFTER_GRACE: Duration = Duration::from_secs(5);
/// A runtime that starts no task for this long is blocked.
const RUNTIME_BLOCKED_AFTER: Duration = Duration::from_secs(5);

/// The value of `metadata.stuck_handlers` in the registration.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) struct StuckReport {
    slots: u32,
    job: JobId,
}

struct StuckHandler {
    lease: LeaseId,
    job: JobId,
    /// The slots that no other job can use because of this handler.
    slots: u32,
}

pub(super) struct StuckHandlers {
    slot_count: u32,
    /// Oldest first.
    handlers: watch::Sender<Vec<StuckHandler>>,
}

/// Removes a handler from the list when it returns.
struct Entry<'a> {
    list: &'a StuckHandlers,
    lease: LeaseId,
}

impl StuckHandlers {
    pub fn new(slot_count: u32) -> Self {
        Self { slot_count, handlers: watch::Sender::default() }
    }

    pub fn report(&self) -> Option<StuckReport> {
        let handlers = self.handlers.borrow();
        let slots = handlers.iter().map(|handler| handler.slots).fold(0, u32::saturating_add);
        handlers.first().map(|oldest| StuckReport { slots: slots.min(self.slot_count), job: oldest.job })
    }

    /// Counts a handler as stuck until this future is dropped.
    pub async fn track(&self, job: JobId, lease: LeaseId, runtime: &Handle) -> ! {
        tracing::error!(job = job.0, "cannot stop the job's handler, so its slot takes no jobs until it returns");
        self.handlers.send_modify(|handlers| handlers.push(StuckHandler { lease, job, slots: 1 }));
        let entry = Entry { list: self, lease };

        // If the handler blocks the runtime's last thread, the other slots are useless too.
        let mut probe = runtime.spawn(async {});
        if timeout(RUNTIME_BLOCKED_AFTER, &mut probe).await.is_err() {
            tracing::error!(job = job.0, "cannot run any job, because the runtime is blocked");
            entry.set_slots(self.slot_count);
            drop(probe.await);
            entry.set_slots(1);
        }
        pending().await
    }

    pub async fn wait_until(&self, condition: impl Fn(Option<StuckReport>) -> bool) {
        let mut changes = self.handlers.subscribe();
        while !condition(self.report()) {
            changes.changed().await.expect("this list owns the sender");
        }
    }

    /// Completes once no slot has been usable for `delay`, and never without a delay.
    pub async fn exit_due(&self, delay: Option<Duration>) {
        let Some(delay) = delay else { return pending().await };
        let fills_worker = |report: Option<StuckReport>| report.is_some_and(|report| report.slots == self.slot_count);
        loop {
            self.wait_until(fills_worker).await;
            if timeout(delay, self.wait_until(|report| !fills_worker(report))).await.is_err() {
                return;
            }
        }
    }
}

impl Entry<'_> {
    fn set_slots(&self, slots: u32) {
        self.list.handlers.send_modify(|handlers| {
            handlers.iter_mut().filter(|handler| handler.lease == self.lease).for_each(|handler| handler.slots = slots);
        });
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.list.handlers.send_modify(|handlers| handlers.retain(|handler| handler.lease != self.lease));
    }
}

/// An error from `run` would not do: the application's runtime might be blocked, and its shutdown waits for the handlers.
#[expect(clippy::exit, reason = "the application has asked for this, and nothing else stops a thread")]
pub(super) fn exit_process() -> ! {
    tracing::error!("exiting, because stuck handlers have left the worker without a slot");
    std::process::exit(1)
}
