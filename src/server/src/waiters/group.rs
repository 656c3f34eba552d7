//! Requests that wait for a group to settle.
//!
//! A group cannot settle while one member stays active and keeps its place, so a request watches only that member.

use std::sync::Arc;

use raftq_core::rows::batches::GroupChange;
use raftq_types::{id_bitmap, ids::JobId};
use tokio::sync::watch;

use super::{KeyedWaiter, Waiters};

pub struct GroupWaiter<'a> {
    waiters: &'a Waiters,
    name: Arc<str>,
    member: Option<WatchedMember<'a>>,
    /// For a group without a known active member.
    any_change: watch::Receiver<(u64, u32)>,
}

struct WatchedMember<'a> {
    job: KeyedWaiter<'a, JobId>,
    place: KeyedWaiter<'a, GroupChange>,
}

impl<'a> GroupWaiter<'a> {
    /// Call this before the first read, so that no change is missed.
    pub fn new(waiters: &'a Waiters, name: &str) -> Self {
        Self { waiters, name: name.into(), member: None, any_change: waiters.events.subscribe() }
    }

    /// Returns once the group may have settled. `member` is the active member that the last read has found.
    pub async fn changed(&mut self, member: Option<JobId>) {
        let Some(id) = member else {
            self.member = None;
            // The sender lives as long as `waiters`.
            _ = self.any_change.changed().await;
            return;
        };

        if let Some(watched) = self.member.as_ref().filter(|watched| watched.job.keys() == [id]) {
            return watched.changed().await;
        }

        // The member may have changed before this registration, so the caller must read again.
        let (span, _) = id_bitmap::span_and_bit(id);
        let changes = vec![GroupChange::Batches(Arc::clone(&self.name)), GroupChange::Memberships(span)];
        let job = self.waiters.jobs.register(id);
        self.member = Some(WatchedMember { job, place: self.waiters.groups.register_all(changes) });
    }
}

impl WatchedMember<'_> {
    async fn changed(&self) {
        loop {
            let job_changed = self.job.changed().notified();
            let place_changed = self.place.changed().notified();
            if self.job.take_changed().len() + self.place.take_changed().len() > 0 {
                return;
            }

            tokio::select! {
                () = job_changed => {}
                () = place_changed => {}
            }
        }
    }
}
