//! Pages in claim order, which is by priority and then by submission. Jobs held by workers are included unless the
//! client requests only unclaimed jobs.

use raftq_api::{Field, JobParts};
use raftq_core::{State, query::jobs::LiveJobFilter};
use raftq_raft::StateView;
use raftq_types::{ids::JobId, job::Status};

use super::{JobPage, JobSelector, PriorityCursor};
use crate::views::jobs::read::{self, WithRows};

const LEASED_STATUSES: [Status; 3] = [Status::Reserved, Status::Running, Status::Canceling];

impl JobSelector {
    /// At most `limit` jobs after `after`.
    pub fn priority_page(
        &self,
        view: &StateView,
        after: Option<PriorityCursor>,
        limit: usize,
        fields: &[Field],
    ) -> JobPage<PriorityCursor> {
        let ids_max = self.live_ids_max(limit);
        let fields = self.with_filter_fields(fields);
        let WithRows { index, rows, value: candidates } =
            read::query_and_pin(view, |state| self.candidates(state, after, ids_max, &fields));
        let is_last_page = candidates.len() < ids_max;

        let mut jobs = Vec::new();
        let mut last = None;
        let budget = rows.load_budget();
        for (cursor, mut parts) in candidates {
            if jobs.len() == limit || budget.is_spent() {
                return JobPage { index, rows, jobs, next: last };
            }
            last = Some(cursor);
            if self.matches(&*rows, &mut parts) {
                jobs.push(parts);
            }
        }
        JobPage { index, rows, jobs, next: last.filter(|_| !is_last_page) }
    }

    fn candidates(
        &self,
        state: &State,
        after: Option<PriorityCursor>,
        ids_max: usize,
        fields: &[Field],
    ) -> Vec<(PriorityCursor, JobParts)> {
        if self.is_out_of_scope() {
            return Vec::new();
        }
        let mut order = state.ready_after(self.queue.as_deref(), after, ids_max);
        order.extend(self.leased_jobs(state).into_iter().filter(|urgency| after.is_none_or(|after| *urgency > after)));
        order.sort_unstable();
        order.truncate(ids_max);
        order
            .into_iter()
            .filter_map(|urgency| Some((urgency, read::read_live_job(state, urgency.1, fields)?)))
            .collect()
    }

    /// The jobs that workers hold. The cost grows with the leases, not with the jobs.
    fn leased_jobs(&self, state: &State) -> Vec<PriorityCursor> {
        let wanted = LEASED_STATUSES.iter().filter(|status| self.includes_status(**status));
        let listing = |status: &Status| LiveJobFilter { queue: self.queue.as_deref(), status: Some(*status) };
        let ids = wanted.flat_map(|status| state.ids(listing(status), JobId(0), usize::MAX));
        ids.filter_map(|id| Some((state.job(id)?.priority(), id))).collect()
    }
}
