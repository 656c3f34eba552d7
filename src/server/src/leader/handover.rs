//! Planned leadership transfer: the pool stops claiming jobs, running jobs get time to finish, and then another node
//! becomes the leader.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use raftq_types::{ids::JobId, job::LeaderTerm};
use tokio::sync::watch;

use super::pool::{DrainGrace, DrainProgress, PoolMode};

/// Extra time after the wait for running jobs. It covers SIGTERM, the grace period, SIGKILL and reporting the results.
const INTERRUPT_TIMEOUT: Duration = Duration::from_secs(5);

/// The outcome of draining the pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DrainOutcome {
    /// Jobs that were interrupted because they did not finish in time. The next leader reruns them without recording a
    /// lost attempt.
    pub interrupted: Vec<JobId>,
}

/// Drains or resumes the pool. All clones control the same pool.
#[derive(Clone)]
pub struct PoolDrainHandle {
    leader_term: watch::Receiver<Option<LeaderTerm>>,
    mode: watch::Sender<PoolMode>,
    progress: watch::Receiver<DrainProgress>,
    /// The drains that have not been resumed. It changes only under the lock of `mode`.
    open_drains: Arc<AtomicUsize>,
}

impl PoolDrainHandle {
    pub(crate) fn new(
        leader_term: watch::Receiver<Option<LeaderTerm>>,
        mode: watch::Sender<PoolMode>,
        progress: watch::Receiver<DrainProgress>,
    ) -> Self {
        Self { leader_term, mode, progress, open_drains: Arc::default() }
    }

    /// Drains the pool. Returns when no job is running here and the queue has all reports, or a few seconds after
    /// `wait` and the jobs' grace periods at the latest. Can be called again with a different `wait` while draining.
    /// The pool stops claiming jobs until each call has had its [`Self::resume`].
    pub async fn drain(&self, wait: Duration) -> DrainOutcome {
        self.drain_with(wait, DrainGrace::Full).await
    }

    /// Like [`Self::drain`], but interrupts the jobs immediately, and shortens their grace periods.
    pub(crate) async fn interrupt(&self) -> DrainOutcome {
        self.drain_with(Duration::ZERO, DrainGrace::Short).await
    }

    pub(crate) fn progress(&self) -> DrainProgress {
        self.progress.borrow().clone()
    }

    async fn drain_with(&self, wait: Duration, grace: DrainGrace) -> DrainOutcome {
        // A follower sets the mode too, so that it claims nothing if it is elected in the meantime.
        self.mode.send_modify(|mode| {
            self.open_drains.fetch_add(1, Ordering::Relaxed);
            *mode = PoolMode::Draining { until: Instant::now() + wait, grace };
        });
        if self.leader_term.borrow().is_none() {
            return DrainOutcome::default();
        }

        let mut progress = self.progress.clone();
        let mut leader_term = self.leader_term.clone();
        let timeout = async {
            tokio::time::sleep(wait + INTERRUPT_TIMEOUT).await;
            if grace == DrainGrace::Full {
                let longest_grace = self.progress.borrow().longest_grace;
                tokio::time::sleep(longest_grace).await;
            }
        };
        tokio::select! {
            _ = progress.wait_for(|progress| progress.is_finished) => {}
            _ = leader_term.wait_for(Option::is_none) => {}
            () = timeout => tracing::warn!("timed out waiting for jobs to stop; continuing the leadership transfer"),
        }

        let interrupted = progress.borrow().interrupted.clone();
        if !interrupted.is_empty() {
            let jobs: Vec<_> = interrupted.iter().map(|job| job.0).collect();
            tracing::warn!(?jobs, "the leadership transfer interrupted jobs; the next leader will rerun them");
        }
        DrainOutcome { interrupted }
    }

    /// Returns once this node has not been the leader for `time_limit`, according to its local view.
    pub async fn wait_until_deposed(&self, time_limit: Duration) {
        let mut leader_term = self.leader_term.clone();
        loop {
            // An error means that the duties have stopped, so the leader term is over too.
            drop(leader_term.wait_for(Option::is_none).await);
            let next_term = tokio::time::timeout(time_limit, leader_term.wait_for(Option::is_some)).await;
            if !matches!(next_term, Ok(Ok(_))) {
                return;
            }
        }
    }

    /// Ends one drain. The pool claims jobs again only after the last one, because an overlapping transfer or shutdown
    /// would kill those jobs without their grace periods.
    pub fn resume(&self) {
        self.mode.send_if_modified(|mode| {
            let is_last = self.open_drains.fetch_sub(1, Ordering::Relaxed) == 1;
            if is_last {
                *mode = PoolMode::Running;
            }
            is_last
        });
    }
}
