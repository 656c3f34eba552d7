//! Compares the rows of a table with their jobs, by the rules of [`raftq_core::query::revisions`].

use std::sync::Arc;

use raftq_api::{
    JobDetails,
    endpoints::{PlanResponse, RowAction, RowPlan, RowVersion},
    revision_digest, text_digest,
};
use raftq_core::{
    State,
    query::{once, revisions},
    rows::{
        RowChanges, RowReader, TypedRows,
        batches::{BatchId, read_memberships},
        keys,
    },
};
use raftq_raft::StateView;
use raftq_types::{ids::JobId, job::Job};

use super::{
    jobs::read::{self, AtIndex},
    read_scope::ReadScope,
};

/// How many live jobs are copied while the state is locked.
const ROWS_PER_LOCK: usize = 256;

pub struct TablePlanner {
    pub group: Arc<str>,
    pub user: Arc<str>,
    /// The running job that sends the request.
    pub sender: Option<JobId>,
    pub scope: Option<ReadScope>,
}

impl TablePlanner {
    pub fn plan(&self, view: &StateView, mut versions: Vec<RowVersion>) -> AtIndex<PlanResponse> {
        let table = view
            .with_state(|reading| reading.state().table_batch(&**reading.rows(), &self.group, &self.user, self.sender));
        let batch = table.batch.as_ref();

        // Unique keys are global, whereas each user has separate rows in each group.
        for version in versions.iter_mut().filter(|version| version.revision.is_some()) {
            version.key = format!("row-{}", text_digest(&(&table.owner, &self.group, &version.key))).into();
        }

        let mut rows = Vec::with_capacity(versions.len());
        for chunk in versions.chunks(ROWS_PER_LOCK) {
            let holder = |state: &State, key: &str| state.job(state.job_with_unique_key(key)?).cloned();
            let live = read::query_and_pin(view, |state| {
                chunk.iter().map(|version| holder(state, &version.key)).collect::<Vec<_>>()
            });
            for (version, job) in chunk.iter().zip(live.value) {
                let plan = self.compare(&*live.rows, version, job, batch.map(|batch| batch.id));
                rows.push(plan.unwrap_or_else(|| new_row(version)));
            }
        }

        let deleted = batch.map_or(0, |batch| batch.deleted);
        let reset = batch.is_some_and(|batch| batch.is_reset);
        AtIndex { index: view.min_index(), value: PlanResponse { rows, members: table.members, deleted, reset } }
    }

    /// Returns `None` if the row has no current job that the reader can see.
    fn compare(
        &self,
        rows: &dyn RowReader,
        version: &RowVersion,
        live: Option<Job>,
        batch: Option<BatchId>,
    ) -> Option<RowPlan> {
        let mut details = live.map(JobDetails::new).or_else(|| finished_job(rows, version))?;
        if self.scope.as_ref().is_some_and(|scope| scope.is_enforced() && !scope.is_visible(rows, &mut details)) {
            return None;
        }

        let job = &details.job;
        let spec = rows.read(keys::Spec(job.id))?.spec;
        let memberships = read_memberships(rows, job.id);
        let finished = job.status().is_final();
        let is_up_to_date = match &version.revision {
            Some(_) if revisions::is_displaced(job, &memberships) => return None,
            Some(revision) => {
                spec.revision == Some(revision_digest(revision)) && revisions::is_reusable(job, &memberships)
            }
            None if finished && job.extras().place_taken_by.is_some() => return None,
            None => !finished || revisions::is_reusable(job, &[]),
        };

        let action = match is_up_to_date {
            true if job.awaits_retry() && !job.is_in_doubt() => RowAction::Retry,
            true => RowAction::Keep,
            false => RowAction::Replace,
        };
        let member =
            memberships.iter().any(|place| Some(place.batch) == batch && place.is_counted() && place.is_in_group());
        Some(RowPlan { action, unique: version.key.clone(), id: Some(job.id), index: spec.index, finished, member })
    }
}

/// Without a revision, an earlier success also counts, unless it has a successor.
fn finished_job(rows: &dyn RowReader, version: &RowVersion) -> Option<JobDetails> {
    let changes = RowChanges::default();
    if version.revision.is_none()
        && let Some(id) = once::find_succeeded(&changes, rows, &version.key)
        && let Some(details) = read::read_finished_job(rows, id)
        && details.job.extras().place_taken_by.is_none()
    {
        return Some(details);
    }
    read::read_finished_job(rows, revisions::last_finished(&changes, rows, &version.key)?)
}

fn new_row(version: &RowVersion) -> RowPlan {
    RowPlan {
        action: RowAction::Add,
        unique: version.key.clone(),
        id: None,
        index: None,
        finished: false,
        member: false,
    }
}
