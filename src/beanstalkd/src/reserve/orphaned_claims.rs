//! Finds and releases stray jobs, which were granted to a long poll but never delivered.
//!
//! When a poll's connection closes, the node notices immediately and grants the poll no more jobs. However, the node
//! may have granted a job just before the close, or the response may have been lost. This process never learns of the
//! lease, so the job would be unavailable until the lease expires. A stray job is recognizable because it was never
//! started and no session holds it.

use std::{sync::Arc, time::Duration};

use raftq_api::{JobId, JobStatus, LeaseId};
use raftq_common::{os::abort_on_panic::abort_on_panic, sync::Mutex};
use tokio::{
    sync::Notify,
    task::AbortHandle,
    time::{sleep, timeout},
};

use crate::{
    PANIC_MESSAGE,
    backend::{Backend, calls},
    session::reservations::Reservations,
};

/// The delay between canceling a poll and the first scan.
const FIRST_SCAN_DELAY: Duration = Duration::from_millis(50);
/// The scan interval when no poll has been canceled.
const INTERVAL: Duration = Duration::from_secs(5);
/// The time allowed between grant and start. A job found by two scans this far apart is a stray.
const CONFIRM_SCAN_DELAY: Duration = Duration::from_millis(250);

pub(super) struct OrphanReaper {
    poll_canceled: Arc<Notify>,
}

impl OrphanReaper {
    pub fn new(cluster: &Arc<Backend>, reservations: &Arc<Mutex<Reservations>>) -> Self {
        let poll_canceled = Arc::new(Notify::new());
        tokio::spawn(abort_on_panic(
            PANIC_MESSAGE,
            watch(Arc::clone(cluster), Arc::clone(reservations), Arc::clone(&poll_canceled)),
        ));
        Self { poll_canceled }
    }

    pub fn cancel_poll(&self, poll: &AbortHandle) {
        poll.abort();
        self.poll_canceled.notify_one();
    }
}

async fn watch(cluster: Arc<Backend>, reservations: Arc<Mutex<Reservations>>, poll_canceled: Arc<Notify>) {
    // A session may have a job whose start has not reached the cluster yet.
    let is_held = |job, lease| {
        let reservations = reservations.lock();
        reservations.find(job).is_some_and(|reservation| reservation.lease == lease)
    };

    loop {
        if timeout(INTERVAL, poll_canceled.notified()).await.is_ok() {
            sleep(FIRST_SCAN_DELAY).await;
        }
        let first = unstarted_grants(&cluster).await;
        if first.is_empty() {
            continue;
        }

        sleep(CONFIRM_SCAN_DELAY).await;
        let second = unstarted_grants(&cluster).await.into_iter().filter(|grant| first.contains(grant));
        for (job, lease) in second.filter(|(job, lease)| !is_held(*job, *lease)) {
            tracing::debug!(%job, "releasing a job that no client is waiting for");
            cluster.call_lease_detached(calls::release_undelivered(job, lease));
        }
    }
}

/// Jobs that were granted to this process and not started.
async fn unstarted_grants(cluster: &Backend) -> Vec<(JobId, LeaseId)> {
    cluster.list_leased(&[JobStatus::Reserved]).await.unwrap_or_default()
}
