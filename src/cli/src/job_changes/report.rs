//! Prints the results of an action.

use std::collections::{BTreeSet, HashMap};

use raftq_api::{
    BulkAnswer, Field, JobId, JobRecord, JobState, JobStatus,
    endpoints::{JobListQuery, SkippedJobs},
};
use raftq_types::job::LeasePhase;

use serde_json::{Map, Value, json};

use super::{
    action::{JobAction, RequiredSelector},
    operation::{Operation, OperationResult},
};
use crate::{
    context::CliContext,
    error::CliError,
    output::{format::pluralize, summary::bulk_summary},
    parse::{selector::SelectorArgs, units::IdRange},
    requests::{job_json::JobJson, pagination::PAGE_MAX, resolve_selector, skipped_jobs},
};

/// Prints the new state of one job, and returns its result for `--json`.
pub fn report_result(
    context: &CliContext,
    id: u64,
    action: &JobAction,
    response: &OperationResult,
) -> Result<Value, CliError> {
    let changed = response.changed.unwrap_or(true);
    note_unexpected_effects(context, id, action, response);

    let (name, label) = match (&action.operation, response.job.as_ref().and_then(JobJson::state)) {
        (Operation::Delete(_), _) => ("deleted", "deleted"),
        // The node omits the state of a job that has changed again.
        (_, None) => ("changed", "changed"),
        (operation, Some(state)) => (state.name(), describe_stopping(operation, response).unwrap_or(state.label())),
    };
    let unchanged = if changed { "" } else { " (unchanged)" };
    if context.output.is_terminal() {
        context.output.line(&format!("job {id}: {label}{unchanged}"))?;
    } else if !context.output.is_json() {
        context.output.rows(&[], &[vec![id.to_string(), format!("{name}{unchanged}")]])?;
    }

    let mut result = Map::new();
    result.insert("id".into(), id.into());
    result.insert("ok".into(), true.into());
    result.insert("changed".into(), changed.into());
    result.extend(response.job.as_ref().map(|job| ("job".to_owned(), job.raw.clone())));
    Ok(result.into())
}

/// Tells the user if the action had no effect, has yet to take effect, or applied to another job.
fn note_unexpected_effects(context: &CliContext, id: u64, action: &JobAction, response: &OperationResult) {
    if let Some(latest) = response.latest_continuation {
        context.output.note(&format!(
            "the workflow of job {id} goes on as job {latest}; to stop it, run `raftq cancel {latest}`"
        ));
    }
    if matches!(action.operation, Operation::Retry) && response.status() == Some(&JobStatus::Success) {
        context.output.note(&format!("job {id} has succeeded; `raftq rerun {id}` runs it again as a new job"));
    }
    if matches!(action.operation, Operation::RetryFrom(_)) && response.changed == Some(false) {
        context.output.note(&format!(
            "job {id} has not failed, and is neither canceled nor on hold, or it is undoing its steps, so no step was \
             reopened"
        ));
    }

    let target = response.job.as_ref().map_or(id, JobJson::id);
    if target != id {
        context.output.note(&format!("job {id} has continued as job {target}, so the command applies to that job"));
    }
    if let Some(note) = describe_pending_stop(target, &action.operation, response) {
        context.output.note(&note);
    }
}

/// Explains why a cancel or a hold has not taken effect yet.
fn describe_pending_stop(id: u64, operation: &Operation, response: &OperationResult) -> Option<String> {
    let recall_outcome = state_after_recall(operation, response.status()?);
    let is_cancel = matches!(operation, Operation::Cancel(_));
    let is_workflow = is_running_workflow(operation, response);

    if is_cancel && response.status() == Some(&JobStatus::Buried) {
        return Some(format!(
            "job {id} has stopped undoing its steps; continue with `raftq retry {id}`, or give up with `raftq cancel --force \
             {id}`"
        ));
    }
    if is_undoing(operation, response.status()) {
        return Some(format!(
            "job {id} undoes its steps before it finishes; to skip that, use `raftq cancel --force {id}`"
        ));
    }

    if is_cancel && response.changed == Some(false) && (is_workflow || recall_outcome.is_some()) {
        // The response does not tell a recall from an undo.
        return Some(format!("job {id} is already being canceled; `raftq why {id}` explains what remains"));
    }

    if is_workflow {
        return Some(format!(
            "job {id} finishes its running steps first, and can still succeed; to interrupt them, use `raftq cancel \
             --kill {id}`"
        ));
    }

    recall_outcome.map(|outcome| {
        format!(
            "job {id} was prefetched by a worker and is being recalled; it will be {outcome} unless it has already \
             started and finishes"
        )
    })
}

/// Returns whether a cancel has left a workflow to finish its steps. A continuation may not have recorded any yet.
fn is_running_workflow(operation: &Operation, response: &OperationResult) -> bool {
    let (Operation::Cancel(request), Some(job)) = (operation, &response.details) else { return false };
    let is_prefetched = job.known_lease_phase() == Some(LeasePhase::Prefetched);
    let is_workflow = job.step_count > 0 || !(request.after_op || request.kill);
    response.status() == Some(&JobStatus::Running) && is_workflow && !is_prefetched
}

/// Returns whether a cancel has left a job waiting, or a kill has left it running. That happens only to a workflow that
/// undoes its steps.
fn is_undoing(operation: &Operation, status: Option<&JobStatus>) -> bool {
    let Operation::Cancel(request) = operation else { return false };
    match status {
        Some(JobStatus::Queued | JobStatus::Blocked | JobStatus::Delayed | JobStatus::Reserved) => true,
        Some(JobStatus::Running) => request.kill,
        _ => false,
    }
}

/// Returns the term for the state that a recalled job reaches when its worker returns it, or `None` if the action did
/// not recall the job. Except for a workflow, only a recall lets a hold or a plain cancel succeed for a running job.
fn state_after_recall(operation: &Operation, status: &JobStatus) -> Option<&'static str> {
    match (operation, status) {
        (Operation::Hold(_), JobStatus::Running) => Some("put on hold"),
        (Operation::Cancel(request), JobStatus::Running) if !request.after_op && !request.kill => {
            Some(JobState::Canceled.label())
        }
        _ => None,
    }
}

/// Returns the term for a job that still runs, although the action stops it.
fn describe_stopping(operation: &Operation, response: &OperationResult) -> Option<&'static str> {
    let status = response.status()?;
    if is_running_workflow(operation, response) || *status == JobStatus::Canceling {
        return Some("being canceled");
    }
    state_after_recall(operation, status).map(|_| "being recalled")
}

/// Reads what the response to a cancel lacks: whether a job that still runs is a workflow. Ignores errors, because the
/// action has been applied.
pub async fn read_details(
    context: &CliContext,
    action: &JobAction,
    jobs: &[(u64, JobStatus)],
) -> HashMap<u64, JobRecord> {
    let is_cancel = matches!(action.operation, Operation::Cancel(_));
    let stopping = jobs.iter().filter(|(_, status)| is_cancel && *status == JobStatus::Running);
    let ids: Vec<IdRange> = stopping.map(|(id, _)| IdRange::single(*id)).collect();
    if ids.is_empty() {
        return HashMap::new();
    }

    let selection = SelectorArgs { ids, ..Default::default() };
    let fields = [Field::Id, Field::Status, Field::StepCount, Field::LeasePhase];
    let found = resolve_selector::read_jobs(context, &selection, &fields).await.unwrap_or_default();
    found.into_iter().map(|job| (job.id.0, job)).collect()
}

/// Prints what follows the results of individual jobs: the document for `--json`, and the canceled dependents.
pub fn finish_results(context: &CliContext, results: &[Value], dependents: &[JobId]) -> Result<(), CliError> {
    if context.output.is_json() {
        let mut document = json!({ "results": results });
        if !dependents.is_empty() {
            document["dependents"] = json!(dependents);
        }
        return Ok(context.output.json(&document)?);
    }
    note_canceled_dependents(context, dependents);
    Ok(())
}

/// Prints the totals of an action on a selection.
pub fn print_counts(
    context: &CliContext,
    action: &JobAction,
    target: &RequiredSelector,
    total: &BulkAnswer,
) -> Result<(), CliError> {
    if context.output.is_json() {
        return Ok(context.output.json(&json!(total))?);
    }

    if context.output.is_terminal() {
        context.output.line(&bulk_summary(action.prompt, total, target.dry_run))?;
    } else {
        let counts = [
            ("matched", total.matched),
            ("changed", total.changed),
            ("unchanged", total.unchanged),
            ("refused", total.refused),
        ];
        let counts = counts.into_iter().chain(total.would_change.map(|count| ("would_change", count)));
        context.output.record(&counts.map(|(name, count)| (name, count.to_string())).collect::<Vec<_>>())?;
        note_predicted_rejections(context, total);
    }

    if target.dry_run {
        note_dependents_at_risk(context, &total.dependents);
    } else {
        note_canceled_dependents(context, &total.dependents);
    }

    for note in skipped_jobs::describe(SkippedJobs::of_bulk(total), action.prompt) {
        context.output.note(&note);
    }
    note_continued_workflows(context, total.continued_workflows);
    note_impossible_restarts(context, &action.operation, total);
    Ok(())
}

/// The rows of piped output are stable, so a dry run reports its rejections on standard error.
pub fn note_predicted_rejections(context: &CliContext, forecast: &BulkAnswer) {
    if let Some(count @ 1..) = forecast.would_refuse {
        context.output.note(&format!("{} would be rejected", pluralize(count, "job")));
    }
}

/// Explains why a dry run of `retry --from` counts fewer jobs than it matched.
fn note_impossible_restarts(context: &CliContext, operation: &Operation, forecast: &BulkAnswer) {
    if let Operation::RetryFrom(request) = operation
        && let Some(step) = &request.from_step
        && let Some(count @ 1..) = forecast.would_change.map(|restarts| forecast.matched.saturating_sub(restarts))
    {
        context.output.note(&format!(
            "{} would not restart: a job must have a step named '{step}', must have stopped, and must not be \
             undoing; `raftq show ID` lists its steps",
            pluralize(count, "job")
        ));
    }
}

/// A deletion removes only the jobs that it selects, and never their continuations.
pub fn note_continued_workflows(context: &CliContext, count: Option<u64>) {
    if let Some(count @ 1..) = count {
        let workflows = pluralize(count, "workflow");
        context.output.note(&format!(
            "this leaves {workflows} going on as newer jobs; to stop one, pass the ID of its first job to `raftq cancel`"
        ));
    }
}

/// Lists the dependents that a cancel would affect.
pub fn note_dependents_at_risk(context: &CliContext, dependents: &[JobId]) {
    if let Some(jobs) = describe_dependents(dependents) {
        context.output.note(&format!("this would also cancel {jobs}"));
    }
}

fn note_canceled_dependents(context: &CliContext, dependents: &[JobId]) {
    if let Some(jobs) = describe_dependents(dependents) {
        context
            .output
            .note(&format!("this also cancels {jobs}; to run the jobs again, pass all the IDs to `raftq retry`"));
    }
}

/// Lists every ID, because the user needs all of them for a retry.
fn describe_dependents(dependents: &[JobId]) -> Option<String> {
    let ids: BTreeSet<u64> = dependents.iter().map(|id| id.0).collect();
    let ranges: Vec<String> = IdRange::covering(&ids).iter().map(IdRange::to_string).collect();
    (!ids.is_empty()).then(|| format!("{}: {}", pluralize(ids.len() as u64, "dependent job"), ranges.join(" ")))
}

/// Notes that the counts of a hold or cancel include jobs that their workers have yet to return.
pub async fn note_recalls(context: &CliContext, action: &JobAction, target: &RequiredSelector, total: &BulkAnswer) {
    let Some(outcome) = state_after_recall(&action.operation, &JobStatus::Running) else { return };
    let stops_running_jobs = matches!(&action.operation, Operation::Cancel(request) if request.kill);
    if total.changed == 0 || stops_running_jobs || target.dry_run {
        return;
    }
    let prefetched = target.selection.clone().and_filter(["lease_phase = prefetched".to_owned()]);
    // Ignore errors, because the change has been applied.
    let Ok(ids) = resolve_selector::resolve_live_ids(context, &prefetched).await else { return };
    if !ids.is_empty() {
        context.output.note(&format!(
            "still recalling {} from workers; a recalled job is {outcome} unless it has already started and finishes",
            pluralize(ids.len() as u64, "prefetched job")
        ));
    }
}

/// Lists the children of canceled workflows that keep running, because only `--kill` stops a running job that has no
/// steps. `dependents` are the jobs that the cancel ended in addition to the selected jobs.
pub async fn note_running_children(context: &CliContext, selection: &SelectorArgs, dependents: BTreeSet<u64>) {
    // Ignore errors, because the cancel has been applied.
    let ids = running_children(context, selection, dependents).await.unwrap_or_default();
    if !ids.is_empty() {
        let ranges = IdRange::covering(&ids).iter().map(IdRange::to_string).collect::<Vec<_>>().join(" ");
        let (verb, pronoun) = if ids.len() == 1 { ("keeps", "it") } else { ("keep", "them") };
        let children = pluralize(ids.len() as u64, "child job");
        context.output.note(&format!(
            "{children} {verb} running; to stop {pronoun}, run `raftq cancel --kill {ranges}`, \
             which also fails the step of any other workflow that waits for {pronoun}"
        ));
    }
}

async fn running_children(
    context: &CliContext,
    selection: &SelectorArgs,
    mut canceled: BTreeSet<u64>,
) -> Result<BTreeSet<u64>, CliError> {
    let query = JobListQuery {
        status: Some(JobStatus::join(&JobStatus::LEASED)),
        filter: Some("parent != null".to_owned()),
        fields: Some(Field::join(&[Field::Id, Field::Parent, Field::StepCount])),
        limit: Some(PAGE_MAX),
        ..JobListQuery::default()
    };
    let mut children = context.read_job_page::<JobRecord>(&query).await?.jobs;
    // A workflow stops automatically before its next step.
    children.retain(|child| child.step_count == 0);

    let mut parents: BTreeSet<u64> = children.iter().filter_map(|child| Some(child.parent?.0)).collect();
    if !selection.ids.is_empty() {
        parents = &parents & &selection.ids().into_iter().collect();
    }
    if !parents.is_empty() {
        let candidates = SelectorArgs { ids: IdRange::covering(&parents), state: Vec::new(), ..selection.clone() };
        let candidates = candidates.with_statuses(&[JobStatus::Canceled]);
        let found = resolve_selector::read_jobs(context, &candidates, &[Field::Id]).await?;
        canceled.extend(found.iter().filter(|job| !job.missing).map(|job| job.id.0));
    }
    let orphans = children.iter().filter(|child| child.parent.is_some_and(|parent| canceled.contains(&parent.0)));
    Ok(orphans.map(|child| child.id.0).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describe_dependents_lists_each_id_once() {
        let dependents = [9, 3, 4, 5, 4].map(JobId);
        assert_eq!(describe_dependents(&dependents).as_deref(), Some("4 dependent jobs: 3-5 9"));
        assert_eq!(describe_dependents(&[]), None);
    }
}
