//! Pages in ascending or descending ID order. Jobs come from three sources (live, finished and archived), or from an
//! index if the selection has one. The worker, queue and status indexes of live jobs are in memory. The group and
//! unique key indexes and the search index are rows. Until the search index is complete, finished jobs are scanned.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use raftq_api::{Field, JobParts};
use raftq_core::{
    State,
    query::{jobs::LiveJobFilter, read_budget},
    rows::RowKey,
};
use raftq_raft::{PinnedRows, StateView};
use raftq_types::{ids::JobId, job::Status};

use super::{EXAMINE_TIME_MAX, EXAMINED_MAX, IdCursor, JobPage, JobSelector};
use crate::views::jobs::read;

impl JobSelector {
    /// Returns at most `limit` jobs, beginning at `start`.
    pub fn page(&self, view: &StateView, start: IdCursor, limit: usize, fields: &[Field]) -> JobPage<JobId> {
        if self.has_own_index() {
            return self.indexed_page(view, start, limit, fields);
        }

        let fields = self.with_filter_fields(fields);
        let (index, rows, is_indexed, (live, reached)) = view.with_state(|reading| {
            let state = reading.state();
            let rows = Arc::clone(reading.rows());
            let is_indexed = state.is_search_index_complete() && self.can_use_search_index();
            let live = match self.name.as_deref() {
                Some(name) if is_indexed => self.search_live_jobs(state, &rows, name, start, limit, &fields),
                _ => self.live_jobs(state, start, limit, &fields),
            };
            (reading.index(), rows, is_indexed, live)
        });

        let mut found = PageBuilder::new(start);
        found.add(live, reached);
        // Jobs after the last live job of this page belong to a later page.
        if self.includes_finished() && is_indexed {
            let (jobs, reached) = self.search_finished_jobs(&rows, start, reached, limit);
            found.add(jobs, reached);
        } else if self.includes_finished() {
            for (from, to) in self.finished_ranges(start, reached) {
                let (jobs, reached) = self.finished_jobs(&rows, start, &from, &to, limit + 1);
                found.add(jobs, reached);
            }
        }

        let (jobs, next) = found.page(&rows, limit, |parts| self.matches(&*rows, parts));
        JobPage { index, rows, jobs, next }
    }

    pub(super) fn includes_finished(&self) -> bool {
        let has_final_status = Status::ALL.into_iter().any(|status| status.is_final() && self.includes_status(status));
        has_final_status && self.lease_holder().is_none() && !self.is_out_of_scope()
    }

    /// Returns the live candidates for a page. Also returns the last candidate, if more may follow.
    fn live_jobs(
        &self,
        state: &State,
        start: IdCursor,
        limit: usize,
        fields: &[Field],
    ) -> (Vec<JobParts>, Option<JobId>) {
        let ids_max = self.live_ids_max(limit);
        let jobs_max = if self.requires_scan() { usize::MAX } else { limit + 1 };
        let ids = self.live_ids(state, start, ids_max);
        let matching = ids.iter().filter(|id| state.job(**id).is_some_and(|job| self.matches_job(job)));

        let mut jobs = Vec::new();
        for id in matching {
            jobs.extend(read::read_live_job(state, *id, fields));
            if jobs.len() == jobs_max || read_budget::is_spent() {
                return (jobs, Some(*id));
            }
        }
        (jobs, ids.last().copied().filter(|_| ids.len() >= ids_max))
    }

    pub(super) fn live_ids(&self, state: &State, start: IdCursor, count_max: usize) -> Vec<JobId> {
        if self.is_out_of_scope() {
            return Vec::new();
        }

        let ids_of = |listing| match start {
            IdCursor::After(id) => state.ids(listing, id, count_max),
            IdCursor::Before(id) => state.ids_before(listing, id, count_max),
        };
        let queue = self.queue.as_deref();
        let mut ids: Vec<JobId> = if let Some(worker) = self.lease_holder() {
            let (from, to) = start.range(None);
            state.jobs_leased_by(worker).filter(|id| (from..to).contains(id)).collect()
        } else if !self.has_states_or_statuses() {
            return ids_of(LiveJobFilter { queue, status: None });
        } else {
            let live = Status::ALL.into_iter().filter(|status| !status.is_final() && self.includes_status(*status));
            live.flat_map(|status| ids_of(LiveJobFilter { queue, status: Some(status) })).collect()
        };

        ids.sort_unstable_by_key(|id| start.rank(*id));
        ids.truncate(count_max);
        ids
    }

    /// Returns the row ranges of finished jobs, from `start` up to `last`.
    fn finished_ranges(&self, start: IdCursor, last: Option<JobId>) -> Vec<(RowKey, RowKey)> {
        let (from, to) = start.range(last);
        let unarchived = (!self.only_archived).then_some((RowKey::Ended(from), RowKey::Ended(to)));
        let archived = self.archived.then_some((RowKey::Archived(from), RowKey::Archived(to)));
        unarchived.into_iter().chain(archived).collect()
    }

    /// At most `count_max` jobs that match by their own fields. Also returns the last job that was examined, if the range
    /// was not read to its end.
    fn finished_jobs(
        &self,
        rows: &PinnedRows,
        start: IdCursor,
        from: &RowKey,
        to: &RowKey,
        count_max: usize,
    ) -> (Vec<JobParts>, Option<JobId>) {
        let mut jobs = Vec::new();
        let mut examined = 0;
        let mut reached = None;
        let budget = rows.load_budget();
        start.scan(rows, from, to, &mut |_, row| {
            let Some(ended) = row.into_finished() else { return false };
            examined += 1;
            let id = ended.job.id;
            let fits = self.matches_job(&ended.job);
            if fits {
                jobs.push(read::from_finished_row(ended));
            }

            let should_continue =
                (jobs.len() < count_max || self.requires_scan()) && examined < EXAMINED_MAX && !budget.is_spent();
            if !should_continue {
                reached = Some(id);
            }
            should_continue
        });
        (jobs, reached)
    }
}

/// Jobs from several sources, merged in page order.
pub(super) struct PageBuilder {
    start: IdCursor,
    /// By their rank.
    jobs: BTreeMap<u64, JobParts>,
    /// The last ID up to which every source was read. Jobs after it may be missing.
    reached: Option<JobId>,
}

impl PageBuilder {
    pub(super) fn new(start: IdCursor) -> Self {
        Self { start, jobs: BTreeMap::new(), reached: None }
    }

    /// Returns whether this job belongs to a later page, because some source was not read that far.
    pub(super) fn ends_before(&self, id: JobId) -> bool {
        self.reached.is_some_and(|reached| self.start.rank(id) > self.start.rank(reached))
    }

    pub(super) fn add(&mut self, jobs: Vec<JobParts>, reached: Option<JobId>) {
        let start = self.start;
        self.reached = self.reached.into_iter().chain(reached).min_by_key(|id| start.rank(*id));
        self.jobs.extend(jobs.into_iter().map(|parts| (start.rank(parts.job.id), parts)));
    }

    /// Returns at most `limit` matching jobs, and the ID after which the next page begins.
    pub(super) fn page(
        self,
        rows: &PinnedRows,
        limit: usize,
        mut fits: impl FnMut(&mut JobParts) -> bool,
    ) -> (Vec<JobParts>, Option<JobId>) {
        let mut page = Vec::new();
        let mut last = None;
        let until = Instant::now() + EXAMINE_TIME_MAX;
        let budget = rows.load_budget();
        let reached = self.reached.map(|id| self.start.rank(id));

        for (rank, mut parts) in self.jobs {
            if reached.is_some_and(|reached| rank > reached) {
                break;
            }
            if page.len() == limit || budget.is_spent() || last.is_some() && Instant::now() > until {
                return (page, last);
            }

            last = Some(parts.job.id);
            if fits(&mut parts) {
                page.push(parts);
            }
        }
        (page, self.reached)
    }
}
