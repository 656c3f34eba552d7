//! Compares the rows of a table with their jobs, by the rules of [`raftq_core::query::revisions`].

use std::sync::Arc;

use raftq_api::{
    JobDetails,
    endpoints::{self, RowAction, RowVersion},
    full::{PlanResponse, RowPlan},
    revision_digest, text_digest,
};
use raftq_core::{
    State,
    query::{
        declared_inputs::{DeclaredInputs, LineIdentity, is_repeatable},
        once,
        resubmitted_list::awaits_dropped_failure,
        revisions::{self, TableBatch},
    },
    rows::{RowChanges, RowReader, TypedRows, batches::read_memberships, keys},
};
use raftq_raft::StateView;
use raftq_types::{
    feature_level::Rules,
    ids::JobId,
    job::{Depends, Job, JobRef, SourceTable},
};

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
    pub rules: &'static Rules,
}

impl TablePlanner {
    pub fn plan(&self, view: &StateView, mut versions: Vec<RowVersion>) -> AtIndex<PlanResponse> {
        let table = view
            .with_state(|reading| reading.state().table_batch(&**reading.rows(), &self.group, &self.user, self.sender));
        let batch = table.batch.as_ref();

        // Unique keys are global, whereas each user has separate rows in each group. So does each run of a schedule,
        // or one night's rows would replace those of another night, which would then report their outcome.
        for version in versions.iter_mut().filter(|version| version.revision.is_some() && !version.is_unique_key) {
            version.key = format!("row-{}", text_digest(&(&table.owner, &table.run, &self.group, &version.key))).into();
        }

        let mut rows = Vec::with_capacity(versions.len());
        for chunk in versions.chunks(ROWS_PER_LOCK) {
            let holder = |state: &State, key: &str| state.job(state.job_with_unique_key(key)?).cloned();
            let live = read::query_and_pin(view, |state| {
                chunk.iter().map(|version| holder(state, &version.key)).collect::<Vec<_>>()
            });
            for (version, job) in chunk.iter().zip(live.value) {
                let plan = self.compare(view, &*live.rows, version, job, &table);
                rows.push(plan.unwrap_or_else(|| new_row(version)));
            }
        }

        let mut response = PlanResponse::default();
        response.rows = rows;
        response.members = table.members;
        response.deleted = batch.map_or(0, |batch| batch.deleted);
        response.reset = batch.is_some_and(|batch| batch.is_reset);
        AtIndex { index: view.min_index(), value: response }
    }

    /// Returns `None` if the row has no current job that the reader can see.
    fn compare(
        &self,
        view: &StateView,
        rows: &dyn RowReader,
        version: &RowVersion,
        live: Option<Job>,
        table: &TableBatch,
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
            None if finished && job.has_lost_place() => return None,
            None => !finished || revisions::is_reusable(job, &[]),
        };

        let repeatable = is_repeatable(job, LineIdentity::new(&version.key, version.revision.as_ref()), self.rules);
        // Most rows have no dependencies, and need no lock.
        let may_have_inputs = !version.depends.is_empty() || spec.awaited().next().is_some() || job.chain().is_some();
        let action = match is_up_to_date {
            true if repeatable && may_have_inputs && self.has_other_inputs(view, job, version, table) => {
                RowAction::Replace
            }
            true if job.awaits_retry() && !job.is_in_doubt() => RowAction::Retry,
            true => RowAction::Keep,
            false => RowAction::Replace,
        };
        let batch = table.batch.as_ref().map(|batch| batch.id);
        let member =
            memberships.iter().any(|place| Some(place.batch) == batch && place.is_counted() && place.is_in_group());

        let mut plan = RowPlan::from(endpoints::RowPlan {
            action,
            unique: version.key.clone(),
            id: Some(job.id),
            index: spec.index,
            finished,
            member,
            repeatable,
        });
        match &spec.table {
            Some(SourceTable::Only(name)) => plan.table = Some(name.clone()),
            Some(SourceTable::Several) => plan.shared = Some(true),
            None => {}
        }
        Some(plan)
    }

    fn has_other_inputs(&self, view: &StateView, job: &Job, version: &RowVersion, table: &TableBatch) -> bool {
        let depends: Vec<Depends> = version.depends.iter().cloned().map(Into::into).collect();
        view.with_state(|reading| {
            let state = reading.state();
            let rows = &**reading.rows();
            let current = |depends: &Depends| match &depends.on {
                JobRef::Id(id) => JobRef::Id(state.holder_of_place(rows, *id).unwrap_or(*id)),
                on => on.clone(),
            };

            let declared = DeclaredInputs {
                inputs: depends.iter().map(current).collect(),
                is_keyed: version.revision.is_some(),
                owner: &table.owner,
                sender: self.sender,
            };
            declared.differ_from(state, rows, job) || awaits_dropped_failure(state, job, &depends)
        })
    }
}

/// Without a revision, an earlier success also counts, unless it has a successor.
fn finished_job(rows: &dyn RowReader, version: &RowVersion) -> Option<JobDetails> {
    let changes = RowChanges::default();
    if version.revision.is_none()
        && let Some(id) = once::find_succeeded(&changes, rows, &version.key)
        && let Some(details) = read::read_finished_job(rows, id)
        && !details.job.has_lost_place()
    {
        return Some(details);
    }
    read::read_finished_job(rows, revisions::last_finished(&changes, rows, &version.key)?)
}

fn new_row(version: &RowVersion) -> RowPlan {
    RowPlan::from(endpoints::RowPlan {
        action: RowAction::Add,
        unique: version.key.clone(),
        id: None,
        index: None,
        finished: false,
        member: false,
        repeatable: false,
    })
}
