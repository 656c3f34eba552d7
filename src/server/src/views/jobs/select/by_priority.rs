//! Pages in claim order, which is by priority and then by submission. Jobs held by workers are included unless the
//! client requests only unclaimed jobs.

use raftq_api::{Field, JobParts};
use raftq_core::{State, query::jobs::Listing};
use raftq_raft::View;
use raftq_types::{ids::JobId, job::Status};

use super::{EXAMINED_MAX, Page, Selection, Urgency};
use crate::views::jobs::read::{self, WithRows};

const HELD: [Status; 3] = [Status::Reserved, Status::Running, Status::Canceling];

impl Selection {
    /// At most `limit` jobs after `after`.
    pub fn urgent_page(&self, view: &View, after: Option<Urgency>, limit: usize, fields: &[Field]) -> Page<Urgency> {
        let enough = if self.must_examine() { EXAMINED_MAX } else { limit + 1 };
        let fields = self.with_filter(fields);
        let WithRows { index, rows, value: candidates } =
            read::look_and_pin(view, |state| self.candidates(state, after, enough, &fields));
        let whole = candidates.len() < enough;
        let (mut jobs, mut last) = (Vec::new(), None);
        for (urgency, mut parts) in candidates {
            if jobs.len() == limit {
                return Page { index, rows, jobs, next: last };
            }
            last = Some(urgency);
            if self.fits(&*rows, &mut parts) {
                jobs.push(parts);
            }
        }
        Page { index, rows, jobs, next: last.filter(|_| !whole) }
    }

    fn candidates(
        &self,
        state: &State,
        after: Option<Urgency>,
        enough: usize,
        fields: &[Field],
    ) -> Vec<(Urgency, JobParts)> {
        if self.is_out_of_reach() {
            return Vec::new();
        }
        let mut order: Vec<Urgency> = match &self.queue {
            Some(queue) => state.ready_after(queue, after, enough),
            None => state.queues().flat_map(|(queue, _)| state.ready_after(queue, after, enough)).collect(),
        };
        order.extend(self.held(state).into_iter().filter(|urgency| after.is_none_or(|after| *urgency > after)));
        order.sort_unstable();
        order.truncate(enough);
        order.into_iter().filter_map(|urgency| Some((urgency, read::live(state, urgency.1, fields)?))).collect()
    }

    /// The jobs that workers hold. The cost grows with the leases, not with the jobs.
    fn held(&self, state: &State) -> Vec<Urgency> {
        let wanted = HELD.iter().filter(|status| self.statuses.is_empty() || self.statuses.contains(status));
        let listing = |status: &Status| Listing { queue: self.queue.as_deref(), status: Some(*status) };
        let ids = wanted.flat_map(|status| state.ids(listing(status), JobId(0), usize::MAX));
        ids.filter_map(|id| Some((state.job(id)?.priority(), id))).collect()
    }
}
