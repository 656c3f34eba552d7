//! Pages of the jobs in a group, or of the jobs that have or had a unique key.
//!
//! A nightly batch reuses its group for years, so the cost must not depend on that history. The live members come from
//! memory, and the others from a join of the group's rows with the index of final statuses.
//!
//! Live jobs have rows too, so all jobs in a page are read from the same pinned rows. Only the reasons why a job is
//! waiting are computed from the current state.

use std::sync::Arc;

use raftq_api::{Field, JobParts, Source};
use raftq_core::{
    State,
    query::batches::ResultMembers,
    rows::{RowKey, search::SearchTerm},
};
use raftq_raft::{PinnedRows, StateView};
use raftq_types::{ids::JobId, job::Status};

use super::{
    EXAMINED_MAX, IdCursor, JobPage, JobSelector, MemberScope,
    by_id::PageBuilder,
    index_search::{self, Condition, Term},
};
use crate::views::{
    jobs::read::{self, WithRows},
    stepwise::Stepwise,
};

/// Some IDs in page order.
#[derive(Default)]
struct Candidates {
    ids: Vec<JobId>,
    /// The last ID that was examined, if more may follow.
    reached: Option<JobId>,
}

/// Collects the matching jobs of several sources of IDs.
struct IndexedSearch<'a> {
    selector: &'a JobSelector,
    rows: &'a PinnedRows,
    start: IdCursor,
    limit: usize,
    found: PageBuilder,
}

impl JobSelector {
    /// Returns whether the selection has a group or a unique key, and its filter needs no field that only the state has.
    pub(super) fn has_own_index(&self) -> bool {
        let needs_state = self.with_filter_fields(&[]).iter().any(|field| field.source() == Source::State);
        (self.group.is_some() || self.unique.is_some()) && !needs_state
    }

    pub(super) fn indexed_page(
        &self,
        view: &StateView,
        start: IdCursor,
        limit: usize,
        fields: &[Field],
    ) -> JobPage<JobId> {
        let labels = self.labels();
        let pinned = read::query_and_pin(view, |state| {
            let live = if labels.is_some() { Candidates::default() } else { self.live_candidates(state, start) };
            (live, state.is_search_index_complete())
        });
        let WithRows { index, rows, value: (live, has_status_index) } = pinned;

        let mut search = IndexedSearch { selector: self, rows: &rows, start, limit, found: PageBuilder::new(start) };
        match (&self.unique, &self.group) {
            (Some(key), _) => search.add_finished_with_key(&key.as_str().into()),
            (None, Some(group)) => search.add_members(&group.as_str().into(), labels, has_status_index),
            (None, None) => unreachable!("the selection has its own index"),
        }
        search.add_candidates(live);

        let (mut jobs, next) = search.found.page(&rows, limit, |_| true);
        if fields.iter().any(|field| field.source() == Source::State) {
            add_wait_reasons(view, &mut jobs, fields);
        }
        JobPage { index, rows, jobs, next }
    }

    /// Returns terms of which each selected member has one, unless they are too many. They also cover the live members.
    fn labels(&self) -> Option<Vec<SearchTerm>> {
        let of_key = self.key.as_deref().map(|key| vec![SearchTerm::key(key)]);
        of_key.or_else(|| self.indexes.as_ref()?.terms()).filter(|_| self.unique.is_none())
    }

    fn live_candidates(&self, state: &State, start: IdCursor) -> Candidates {
        if !Status::ALL.into_iter().any(|status| !status.is_final() && self.includes_status(status)) {
            return Candidates::default();
        }

        let (from, to) = start.range(None);
        let mut ids: Vec<JobId> = match (&self.unique, &self.group) {
            (Some(key), _) => state.job_with_unique_key(key).filter(|id| (from..to).contains(id)).into_iter().collect(),
            (None, group) => {
                let group = group.as_deref().unwrap_or_default().into();
                let members = state.live_members(&group, from..to);
                match start {
                    IdCursor::After(_) => members.take(EXAMINED_MAX).collect(),
                    IdCursor::Before(_) => members.rev().take(EXAMINED_MAX).collect(),
                }
            }
        };

        let reached = ids.last().copied().filter(|_| ids.len() >= EXAMINED_MAX);
        ids.retain(|id| state.job(*id).is_some_and(|job| self.matches_job(job)));
        Candidates { ids, reached }
    }

    fn read_if_matching(&self, rows: &PinnedRows, id: JobId) -> Option<JobParts> {
        let mut parts = read::read_stored_job(rows, id)?;
        let is_hidden = parts.job.archived
            && !self.archived
            && self.archived_batch.as_ref().is_none_or(|batch| !batch.lists(rows, &parts.job));
        (!is_hidden && self.matches(rows, &mut parts)).then_some(parts)
    }
}

impl IndexedSearch<'_> {
    fn add_finished_with_key(&mut self, key: &Arc<str>) {
        self.add_candidates(self.scan(|id| RowKey::Unique(key.clone(), id)));
    }

    /// Adds the members with one of the labels, or else the finished members. Also adds the guests of the selected
    /// batches, whose own groups need not name the group.
    fn add_members(&mut self, group: &Arc<str>, labels: Option<Vec<SearchTerm>>, has_status_index: bool) {
        let selector = self.selector;
        let members_from = |first: JobId| vec![Term::Group { name: group.clone(), ids: first..JobId(u64::MAX) }];

        // The jobs of earlier batches need not be examined.
        let batch = selector.members.as_ref().filter(|members| members.scope == MemberScope::Batch);
        let first = batch.map_or(JobId(0), |members| members.batch.first);
        if let Some(labels) = labels {
            let labeled = vec![vec![SearchTerm::labeled().into()]];
            let first_labeled = index_search::for_each_match(self.rows, IdCursor::After(JobId(0)), labeled, |_| false);
            let older = Term::Group { name: group.clone(), ids: JobId(0)..first_labeled.unwrap_or(JobId(u64::MAX)) };
            let has_label = labels.into_iter().map(Term::from).chain([older]).collect();
            self.add_matches(vec![has_label, members_from(JobId(0))]);
        } else if !has_status_index {
            self.add_matches(vec![members_from(first)]);
        } else if selector.includes_finished() {
            self.add_matches(vec![members_from(first), selector.status_condition()]);

            if let Some(batch) = &selector.archived_batch {
                let archived = selector.final_statuses().map(|status| SearchTerm::Archived(status).into());
                self.add_matches(vec![members_from(batch.first), archived.collect()]);
            }
        }

        let with_guests = selector.members.as_ref().map(|members| &members.batch).or(selector.archived_batch.as_ref());
        for batch in with_guests.map_or(&[][..], ResultMembers::batches) {
            self.add_candidates(self.scan(|id| RowKey::Guest(*batch, id)));
        }
    }

    /// Reads the IDs from index rows whose keys end with an ID.
    fn scan(&self, key_of: impl Fn(JobId) -> RowKey) -> Candidates {
        let (from, to) = self.start.range(None);
        let mut ids = Vec::new();
        self.start.scan(self.rows, &key_of(from), &key_of(to), &mut |key, _| {
            let (RowKey::Unique(_, id) | RowKey::Guest(_, id)) = key else { return false };
            ids.push(id);
            ids.len() < EXAMINED_MAX
        });

        let reached = ids.last().copied().filter(|_| ids.len() >= EXAMINED_MAX);
        Candidates { ids, reached }
    }

    fn add_candidates(&mut self, candidates: Candidates) {
        self.add_source(|visit| candidates.ids.into_iter().find(|id| !visit(*id)).or(candidates.reached));
    }

    fn add_matches(&mut self, conditions: Vec<Condition>) {
        let Self { rows, start, .. } = *self;
        self.add_source(|visit| index_search::for_each_match(rows, start, conditions, visit));
    }

    /// `source` passes IDs in page order to a function until that returns false, and returns where it has stopped.
    fn add_source(&mut self, source: impl FnOnce(&mut dyn FnMut(JobId) -> bool) -> Option<JobId>) {
        let mut jobs = Vec::new();
        let mut examined = 0;
        // With a shared budget, one source could leave a single job for each of the others.
        let budget = self.rows.load_budget();

        let reached = source(&mut |id| {
            if self.found.ends_before(id) {
                return false;
            }
            examined += 1;
            jobs.extend(self.selector.read_if_matching(self.rows, id));

            // One job beyond the limit shows that another page follows.
            jobs.len() <= self.limit && examined < EXAMINED_MAX && !budget.is_spent()
        });
        self.found.add(jobs, reached);
    }
}

/// Adds the reasons why the jobs are waiting, computed from the current state.
fn add_wait_reasons(view: &StateView, jobs: &mut [JobParts], fields: &[Field]) {
    let ids: Vec<JobId> = jobs.iter().map(|parts| parts.job.id).collect();
    let current = view.select(ids, |state, _, id| Some(read::read_live_job(state, id, fields)));
    for (parts, now) in jobs.iter_mut().zip(current) {
        if let Some(now) = now {
            parts.blocked_by = now.blocked_by;
            parts.wait_reasons = now.wait_reasons;
            parts.blocker_states = now.blocker_states;
            parts.ready_at = now.ready_at;
        }
    }
}
