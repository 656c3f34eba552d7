//! The progress of job groups, computed from counters without scanning jobs.

use std::{collections::VecDeque, sync::Arc};

use raftq_api::{GroupCountsView, GroupListResponse, GroupView, StatusName};
use raftq_core::{
    State,
    query::group_names::NamedGroup,
    rows::{RowReader, batches::SUBMISSION_GROUP_PREFIX},
};
use raftq_types::ids::{JobId, WallMs};

use super::{queues::count_by_state, read_scope::ReadScope, stepwise::Stepwise};

/// No estimate is reported before the group has run for this long, because early rates are too noisy.
const MEASUREMENT_MS_MIN: u64 = 2_000;
/// The number of names that are read at a time.
const NAMES_PER_READ: usize = 128;

/// Which groups to list.
#[derive(Clone, Debug, Default)]
pub struct GroupFilter {
    pub prefix: String,
    /// The page begins after this name.
    pub after: String,
    pub limit: usize,
    /// Whether to list only groups that have live jobs.
    pub only_active: bool,
}

/// Reads groups on behalf of one client.
pub struct GroupReader<'a> {
    pub scope: Option<&'a ReadScope>,
    /// The user whose batches the names refer to.
    pub user: Option<&'a str>,
    /// The job that sends the request. A run of a schedule sees its own batches.
    pub sender: Option<JobId>,
    pub now: WallMs,
}

impl GroupReader<'_> {
    /// Describes a group by its jobs in the token's queues. Returns `None` if it has no such job, unless its
    /// batch was declared and is still empty.
    pub fn describe(&self, state: &State, rows: &dyn RowReader, name: &str) -> Option<GroupView> {
        self.describe_if(state, rows, name, |_| true)
    }

    /// Returns a member that keeps the group from settling. An unsettled group can lack one, for example if it was last
    /// used before batches existed.
    pub fn active_member(&self, state: &State, rows: &dyn RowReader, name: &str) -> Option<JobId> {
        let members = self.visible_group(state, rows, name)?.members(state, rows);
        state.active_member(members.batches(), |queue| self.scope.is_none_or(|scope| scope.includes_queue(queue)))
    }

    /// The counts cannot tell a batch's submitters apart, so a token for a user's own jobs needs the user's own batch.
    fn visible_group(&self, state: &State, rows: &dyn RowReader, name: &str) -> Option<NamedGroup> {
        let mut named = state.named_group(rows, name, self.user, self.sender);
        let Some(user) = self.scope.and_then(ReadScope::only_user) else { return Some(named) };
        named.batches.retain(|batch| *batch.owner == *state.batch_owner(Some(user)));
        (!named.batches.is_empty()).then_some(named)
    }

    fn describe_if(
        &self,
        state: &State,
        rows: &dyn RowReader,
        name: &str,
        has_enough_live_jobs: impl Fn(u64) -> bool,
    ) -> Option<GroupView> {
        let in_scope = |queue: &str| self.scope.is_none_or(|scope| scope.includes_queue(queue));
        let summary = state.summarize_group(rows, &self.visible_group(state, rows, name)?, in_scope)?;
        let counts = Some(summary.counts).filter(|counts| has_enough_live_jobs(counts.live()))?;

        let view = GroupCountsView {
            waiting: counts.ready + counts.delayed + counts.blocked + counts.unschedulable,
            running: counts.running,
            succeeded: counts.succeeded,
            failed: counts.failed + counts.errors,
            on_hold: counts.on_hold,
            canceled: counts.canceled,
        };

        Some(GroupView {
            name: name.to_owned(),
            total: counts.total(),
            counts: view,
            states: count_by_state(&counts.states()),
            progress: match counts.total() {
                0 => 1.0,
                total => (view.succeeded + view.failed + view.canceled) as f64 / total as f64,
            },
            eta_ms: summary.started_at.filter(|_| !counts.is_settled()).and_then(|at| eta_ms(&view, at, self.now)),
            started_at: summary.started_at.map(|at| at.0),
            last_finished_at: summary.last_finished_at.map(|at| at.0),
            outcome: counts.outcome().map(StatusName),
            settled: counts.is_settled(),
        })
    }

    /// Returns one page of groups. The cursor is always the name of a listed group, so that it cannot reveal a group
    /// outside the token's scope.
    pub fn list(&self, view: &impl Stepwise, query: &GroupFilter) -> GroupListResponse {
        // The names after a prefix do not include the prefix itself.
        let mut last: Arc<str> = query.after.as_str().max(&query.prefix).into();
        let mut names = VecDeque::from_iter((query.prefix > query.after).then(|| Arc::clone(&last)));
        let mut groups = Vec::new();

        view.repeat(|state, rows| {
            if names.is_empty() {
                names.extend(if query.only_active {
                    state.active_group_names(&last, NAMES_PER_READ)
                } else {
                    state.group_names(rows, &last, NAMES_PER_READ)
                });
            }
            last = names.pop_front().filter(|name| name.starts_with(&query.prefix))?;
            if last.starts_with(SUBMISSION_GROUP_PREFIX) {
                return Some(());
            }

            // An empty batch is in no queue, so a token that is limited to some queues must not learn its name.
            let group = self.describe_if(state, rows, &last, |live| live > 0 || !query.only_active);
            groups.extend(group.filter(|group| group.total > 0 || self.scope.is_none()));
            (groups.len() <= query.limit).then_some(())
        });

        let has_more = groups.len() > query.limit;
        groups.truncate(query.limit);
        GroupListResponse { next: groups.last().filter(|_| has_more).map(|group| group.name.clone()), groups }
    }
}

/// Extrapolates the group's average rate since its first job started. Jobs on hold are not expected to run.
fn eta_ms(counts: &GroupCountsView, started_at: WallMs, now: WallMs) -> Option<u64> {
    let elapsed_ms = Some(now.0.saturating_sub(started_at.0)).filter(|ms| *ms >= MEASUREMENT_MS_MIN)?;
    elapsed_ms.saturating_mul(counts.waiting + counts.running).checked_div(counts.succeeded + counts.failed)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::views::testing::{TestQueue, reader_scope};

    fn reader(scope: Option<&ReadScope>) -> GroupReader<'_> {
        GroupReader { scope, user: None, sender: None, now: WallMs(0) }
    }

    #[test]
    fn eta_after_first_results_extrapolates_rate() {
        let counts = GroupCountsView { waiting: 5, running: 1, succeeded: 3, on_hold: 9, ..GroupCountsView::default() };
        assert_eq!(eta_ms(&counts, WallMs(0), WallMs(30_000)), Some(60_000));
        assert_eq!(eta_ms(&counts, WallMs(0), WallMs(1_000)), None);
        assert_eq!(eta_ms(&GroupCountsView { succeeded: 0, ..counts }, WallMs(0), WallMs(30_000)), None);
    }

    #[test]
    fn list_with_prefix_includes_exact_name_and_pages() {
        let mut queue = TestQueue::default();
        queue.submit(json!({ "kind": "x", "groups": ["a", "run", "run-1", "run-2", "z"] }));
        let page = |after: &str| {
            let query = GroupFilter { prefix: "run".into(), after: after.into(), limit: 2, only_active: false };
            let GroupListResponse { groups, next } = reader(None).list(&queue, &query);
            json!([groups.into_iter().map(|group| group.name).collect::<Vec<_>>(), next])
        };
        assert_eq!(page(""), json!([["run", "run-1"], "run-1"]));
        assert_eq!(page("run-1"), json!([["run-2"], null]));
    }

    #[test]
    fn list_with_scoped_token_counts_only_its_queues() {
        let mut queue = TestQueue::default();
        queue.submit(json!({ "kind": "x", "queue": "build", "groups": ["both"] }));
        queue.submit(json!({ "kind": "x", "queue": "prod", "groups": ["both", "secret"] }));
        let scope = reader_scope("build");

        let page = reader(Some(&scope)).list(&queue, &GroupFilter { limit: 1, ..GroupFilter::default() });

        assert_eq!(&*page.groups[0].name, "both");
        assert_eq!(page.groups[0].total, 1);
        assert_eq!(page.next, None);
        assert_eq!(reader(Some(&scope)).describe(queue.state(), queue.rows(), "secret"), None);
    }
}
