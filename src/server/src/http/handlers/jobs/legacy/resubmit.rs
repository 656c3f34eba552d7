//! Resubmits a job list below feature level 10, where no single command can do so atomically. Jobs are edited and
//! canceled before the submission, so this module has to predict which lines will be rejected.

use std::{collections::BTreeSet, sync::Arc};

use futures::future::join_all;
use raftq_api::Submission;
use raftq_core::{
    State,
    query::{
        once,
        resubmitted_list::{self, LineOutcome},
    },
    rows::{Row, RowChanges, RowKey, RowReader},
};
use raftq_raft::StateView;
use raftq_types::{
    batch::{BatchNames, resolve_position},
    command::{BatchItem, CancelHow, Command, JobEdit},
    ids::JobId,
    job::{Job, JobRef},
};

use crate::{
    http::{
        error::ApiError,
        request::{ApiRequest, run_blocking},
    },
    views::jobs::read,
};

/// The part number of the step that cancels outdated jobs. Other steps have higher numbers.
const CANCEL_PART: u64 = 0;

pub async fn resubmit(call: &ApiRequest, submission: &Submission) -> Result<(), ApiError> {
    call.leader_only().await?;
    let view = call.view().await?;
    let submission = submission.clone();
    let has_dependencies = submission.jobs.iter().flatten().any(|spec| spec.awaited().next().is_some());
    let (edits, outdated) = run_blocking(move || Ok(plan_changes(&view, &submission))).await?;

    // A retry of this request submits nothing, so it must not cancel anything either. The key is stored even if there
    // is nothing to cancel now, so that the retry finds it.
    let cancel =
        has_dependencies.then(|| (call.context.key_for_part(CANCEL_PART, &call.body), cancel_command(outdated)));
    let changes = edits.into_iter().map(|edit| (None, edit)).chain(cancel);

    // Propose concurrently, so that the changes share log entries.
    join_all(changes.map(|(key, change)| call.propose_until(key, change, call.context.deadline))).await;
    Ok(())
}

/// Returns the edits, and the jobs to cancel.
fn plan_changes(view: &StateView, Submission { jobs, atomic, earlier, .. }: &Submission) -> (Vec<Command>, Vec<JobId>) {
    let result = read::query_and_pin(view, |state| {
        let holders: Vec<Option<Job>> = jobs.iter().map(|job| unique_key_holder(state, job)).collect();
        (holders, state.level(), state.drain().refusal().is_some())
    });
    let (holders, level, is_drained) = &result.value;
    let rows = &*result.rows;

    let names: BTreeSet<&str> = jobs.iter().flatten().filter_map(|spec| spec.batch_name.as_deref()).collect();
    let predict_outcome = |(position, (job, holder)): (usize, (&BatchItem, &Option<Job>))| match job {
        Ok(spec) if spec.check().is_ok() && spec.awaited().all(|on| dependency_exists(rows, &names, position, on)) => {
            let completed_job = || once::find_completed(&RowChanges::default(), rows, *level, spec);
            holder.as_ref().map(|job| job.id).or_else(completed_job).map_or(LineOutcome::New, LineOutcome::Job)
        }
        _ => LineOutcome::Rejected,
    };
    let lines: Vec<LineOutcome> = jobs.iter().zip(holders).enumerate().map(predict_outcome).collect();

    // A submission that will be rejected as a whole must not change any job.
    if *is_drained || (*atomic && lines.contains(&LineOutcome::Rejected)) {
        return Default::default();
    }

    let outdated =
        read::query_state(view, |state| resubmitted_list::outdated_jobs(state, jobs, &lines, *earlier, |_| true)).value;
    let edits = jobs.iter().zip(holders).filter_map(|(new, holder)| edit_command(rows, holder.as_ref()?, new));
    (edits.collect(), Vec::from_iter(outdated))
}

fn unique_key_holder(state: &State, job: &BatchItem) -> Option<Job> {
    let key = job.as_ref().ok()?.unique.as_deref()?;
    state.job(state.job_with_unique_key(key)?).cloned()
}

/// Returns whether a dependency of the job at `position` has a target. `names` are the batch names in the list.
fn dependency_exists(rows: &dyn RowReader, names: &BTreeSet<&str>, position: usize, on: &JobRef) -> bool {
    match on {
        JobRef::Id(id) => rows.get(&RowKey::Spec(*id)).is_some(),
        JobRef::Back(_) => resolve_position(on, position, &BatchNames::new()).is_some_and(|target| target != position),
        JobRef::Named(name) => names.contains(&**name),
        JobRef::Group(_) => true,
    }
}

/// Returns the command that updates `job` to its resubmitted spec, unless the job is unchanged or cannot be updated.
fn edit_command(rows: &dyn RowReader, job: &Job, new: &BatchItem) -> Option<Command> {
    let (old, _) = rows.get(&RowKey::Spec(job.id)).and_then(Row::into_spec)?;
    let spec = Ok(Some(Arc::new(resubmitted_list::updated_spec(job, &old, new.as_ref().ok()?)?)));
    Some(Command::Edit { id: job.id, edit: Box::new(JobEdit { spec, read_at: Some(job.version) }) })
}

fn cancel_command(ids: Vec<JobId>) -> Command {
    let reason = Some("its list was given again, and it waits for another job there".into());
    let command = Box::new(Command::Cancel { ids: ids.clone(), how: CancelHow::Waiting, reason });
    Command::Chunk { command, ids, versions: Vec::new(), next: None }
}
