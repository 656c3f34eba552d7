//! Finds and releases stray jobs, which were granted to a long poll but never delivered.
//!
//! When a poll's connection closes, the node notices immediately and grants the poll no more jobs. However, the node
//! may have granted a job just before the close, or the response may have been lost. This process never learns of the
//! lease, so the job would be unavailable until the lease expires. A stray job is recognizable because it was never
//! started and no session holds it.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use raftq_api::{JobId, LeaseId};
use raftq_common::os::abort_on_panic::vital;
use tokio::{
    sync::Notify,
    task::AbortHandle,
    time::{sleep, timeout},
};

use crate::{
    FAILURE,
    backend::{Cluster, calls},
    session::reservations::Holdings,
};

/// The delay between canceling a poll and the first scan.
const FIRST_LOOK: Duration = Duration::from_millis(50);
/// The scan interval when no poll has been canceled.
const INTERVAL: Duration = Duration::from_secs(5);
/// The time allowed between grant and start. A job found by two scans this far apart is a stray.
const SECOND_LOOK: Duration = Duration::from_millis(250);

pub(super) struct Strays {
    dropped: Arc<Notify>,
}

impl Strays {
    pub fn new(cluster: &Arc<Cluster>, held: &Arc<Mutex<Holdings>>) -> Self {
        let dropped = Arc::new(Notify::new());
        tokio::spawn(vital(FAILURE, watch(Arc::clone(cluster), Arc::clone(held), Arc::clone(&dropped))));
        Self { dropped }
    }

    pub fn drop_poll(&self, poll: &AbortHandle) {
        poll.abort();
        self.dropped.notify_one();
    }
}

async fn watch(cluster: Arc<Cluster>, held: Arc<Mutex<Holdings>>, dropped: Arc<Notify>) {
    // A session may have a job whose start has not reached the cluster yet.
    let is_held = |job, lease| {
        let held = held.lock().expect("nothing panics under this lock");
        held.find(job).is_some_and(|held| held.lease == lease)
    };
    loop {
        if timeout(INTERVAL, dropped.notified()).await.is_ok() {
            sleep(FIRST_LOOK).await;
        }
        let first = reserved(&cluster).await;
        if first.is_empty() {
            continue;
        }
        sleep(SECOND_LOOK).await;
        let second = reserved(&cluster).await.into_iter().filter(|seen| first.contains(seen));
        for (job, lease) in second.filter(|(job, lease)| !is_held(*job, *lease)) {
            tracing::debug!(%job, "a job that nobody waits for any longer is given back");
            cluster.tell(calls::give_back(job, lease));
        }
    }
}

/// Jobs that were granted to this process and not started.
async fn reserved(cluster: &Cluster) -> Vec<(JobId, LeaseId)> {
    cluster.leased("reserved").await.unwrap_or_default()
}
