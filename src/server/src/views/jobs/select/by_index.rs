//! Pages of the jobs in a group, or of the jobs that have or had a unique key. Index rows list their IDs, so the cost
//! depends on the size of the index range rather than on the total number of jobs.
//!
//! Live jobs have rows too, so all jobs in a page are read from the same pinned rows. Only the reasons why a job is
//! waiting are computed from the current state.

use raftq_api::{JobDetails, Source, full::Field};
use raftq_core::rows::{RowKey, RowReader, live};
use raftq_raft::{PinnedRows, StateView};
use raftq_types::ids::JobId;

use super::{EXAMINED_MAX, IdCursor, JobPage, JobSelector, MemberScope};
use crate::views::{
    jobs::read::{self, WithRows},
    stepwise::Stepwise,
};

/// A half-open range of index rows.
type RowRange = (RowKey, RowKey);

impl JobSelector {
    /// Returns the index rows for the selection, beginning at `start`. Returns `None` if no index applies, or if the
    /// filter needs fields that only the state has.
    pub(super) fn index_range(&self, start: IdCursor) -> Option<RowRange> {
        if self.with_filter_fields(&[]).iter().any(|field| field.source() == Source::State) {
            return None;
        }
        let (from, to) = start.range(None);
        let unique = self.unique.as_deref();
        let unique = unique.map(|unique| (RowKey::Unique(unique.into(), from), RowKey::Unique(unique.into(), to)));
        let group = self.group.as_deref();
        // The jobs of earlier batches need not be examined.
        let batch = self.members.as_ref().filter(|members| members.scope == MemberScope::Batch);
        let from = batch.map_or(from, |members| members.batch.first.max(from).min(to));
        unique.or_else(|| group.map(|group| (RowKey::Group(group.into(), from), RowKey::Group(group.into(), to))))
    }

    fn guest_ranges(&self, start: IdCursor) -> impl Iterator<Item = RowRange> {
        let (from, to) = start.range(None);
        let batches = self.members.iter().flat_map(|members| members.batch.batches());
        batches.map(move |batch| (RowKey::Guest(*batch, from), RowKey::Guest(*batch, to)))
    }

    pub(super) fn indexed_page(
        &self,
        view: &StateView,
        range: &RowRange,
        start: IdCursor,
        limit: usize,
        fields: &[Field],
    ) -> JobPage<JobId> {
        let live_with_key = |unique| view.with_state(|reading| reading.state().job_with_unique_key(unique));
        // A live job's unique key is only in memory. Look it up before pinning the rows, so that a job that finishes in
        // between is found in the rows.
        let live = self.unique.as_deref().and_then(live_with_key);
        let WithRows { index, rows, .. } = read::query_and_pin(view, |_| ());
        let (mut ids, mut reached) = indexed_ids(&rows, start, range);
        for guests in self.guest_ranges(start) {
            let (more, stopped_at) = indexed_ids(&rows, start, &guests);
            ids.extend(more);
            reached = reached.into_iter().chain(stopped_at).min_by_key(|id| start.rank(*id));
        }
        let (from, to) = start.range(reached);
        ids.extend(live);
        ids.retain(|id| (from..to).contains(id));
        ids.sort_unstable_by_key(|id| start.rank(*id));
        ids.dedup();
        let (mut jobs, mut last) = (Vec::new(), None);
        for id in ids {
            if jobs.len() == limit {
                return JobPage { index, rows, jobs, next: last };
            }
            last = Some(id);
            let Some(mut parts) = stored_job(&*rows, id) else { continue };
            if (self.archived || !parts.job.archived) && self.matches(&*rows, &mut parts) {
                jobs.push(parts);
            }
        }
        if fields.iter().any(|field| field.source() == Source::State) {
            add_wait_reasons(view, &mut jobs, fields);
        }
        JobPage { index, rows, jobs, next: reached }
    }
}

/// The ids that these rows list. Also returns the last id that was read, if there may be more.
fn indexed_ids(rows: &PinnedRows, start: IdCursor, (from, to): &RowRange) -> (Vec<JobId>, Option<JobId>) {
    let mut ids = Vec::new();
    start.scan(rows, from, to, &mut |key, _| {
        let (RowKey::Group(_, id) | RowKey::Unique(_, id) | RowKey::Guest(_, id)) = key else { return false };
        ids.push(id);
        ids.len() < EXAMINED_MAX
    });
    let reached = ids.last().copied().filter(|_| ids.len() >= EXAMINED_MAX);
    (ids, reached)
}

fn stored_job(rows: &dyn RowReader, id: JobId) -> Option<JobDetails> {
    live::read_job(rows, id).map(|job| JobDetails::new(*job)).or_else(|| read::read_finished_job(rows, id))
}

/// Adds the reasons why the jobs are waiting, computed from the current state.
fn add_wait_reasons(view: &StateView, jobs: &mut [JobDetails], fields: &[Field]) {
    let ids: Vec<JobId> = jobs.iter().map(|parts| parts.job.id).collect();
    let current = view.select(ids, |state, _, id| Some(read::read_live_job(state, id, fields)));
    for (parts, now) in jobs.iter_mut().zip(current) {
        if let Some(now) = now {
            (parts.blocked_by, parts.held_by, parts.wait_reasons) =
                (now.parts.blocked_by, now.parts.held_by, now.wait_reasons);
            parts.blocker_states = now.blocker_states;
            parts.ready_at = now.parts.ready_at;
        }
    }
}
