//! Asks the cluster what a submission would do with each line, and summarizes it (docs/reference/tables.md, Keys).
//!
//! The cluster decides again when it applies each line, so the summary of a submission comes from its results.

use raftq_api::{
    JobId, JobRef, SubmitOutcome, SubmitResult,
    endpoints::{ExistingJob, KeyKind, PlanRequest, PlanResponse, PlanRows, RowAction, RowPlan, RowVersion},
};
use raftq_types::{
    applied::Submitted,
    batch::{BatchNames, resolve_position},
};

use crate::{
    context::{CliContext, running_job},
    error::CliError,
};

/// The route requires a group, but unique keys are global.
pub const ANY_GROUP: &str = "list";
pub const ROWS_PER_REQUEST: usize = 1000;
/// Stands for an input that gets a new job. No job has this ID, so it differs from every earlier input.
const NEW_JOB: JobId = JobId(0);
/// The number of IDs that a message lists.
const IDS_LISTED_MAX: usize = 10;

/// What happens to each line: first as planned, and then as the results show.
#[derive(Default)]
pub struct Actions {
    numbers: Vec<u64>,
    /// `None` if the line was rejected.
    of_lines: Vec<Option<RowAction>>,
    recorded: usize,
}

impl Actions {
    pub fn push(&mut self, number: u64, action: RowAction) {
        self.numbers.push(number);
        self.of_lines.push(Some(action));
    }

    /// Takes the results of the next request, and returns them with their lines. `skipped` has the job of each line that
    /// did not have to be sent.
    pub fn record(
        &mut self,
        results: Vec<SubmitResult>,
        skipped: impl Fn(usize) -> Option<JobId>,
    ) -> (Vec<u64>, Vec<SubmitResult>) {
        let existing = |id: JobId| SubmitResult::from(Ok(Submitted { id, outcome: SubmitOutcome::Existing }));
        let mut submitted = results.into_iter();
        let mut lines = Vec::new();

        while let Some(action) = self.of_lines.get_mut(self.recorded)
            && let Some(result) = skipped(self.recorded).map(existing).or_else(|| submitted.next())
        {
            *action = match result.existed {
                _ if result.id.is_none() => None,
                Some(true) if result.outcome == Some(SubmitOutcome::Retried) => Some(RowAction::Retry),
                Some(true) => Some(RowAction::Keep),
                _ if *action == Some(RowAction::Add) => *action,
                _ => Some(RowAction::Replace),
            };
            lines.push((self.numbers[self.recorded], result));
            self.recorded += 1;
        }
        lines.into_iter().unzip()
    }

    pub fn positions(&self, wanted: RowAction) -> impl Iterator<Item = usize> {
        (0..self.of_lines.len()).filter(move |position| self.of_lines[*position] == Some(wanted))
    }

    pub fn runs(&self, position: usize) -> bool {
        self.of_lines[position] != Some(RowAction::Keep)
    }

    /// `noun` is what the lines' numbers count. `removed` is `None` for a list that cannot remove jobs.
    pub fn summary(&self, noun: &str, removed: Option<&[u64]>) -> String {
        let numbers = |action| -> Vec<u64> { self.positions(action).map(|position| self.numbers[position]).collect() };
        let describe =
            |action: &str, noun: &str, numbers: &[u64]| format!("{} {action}{}", numbers.len(), cite(noun, numbers));

        let mut parts = vec![
            format!("{} kept", self.positions(RowAction::Keep).count()),
            format!("{} new", self.positions(RowAction::Add).count()),
            describe("replaced", noun, &numbers(RowAction::Replace)),
        ];
        parts.extend(removed.map(|ids| describe("removed", "job", ids)));
        let retried = numbers(RowAction::Retry);
        if !retried.is_empty() {
            parts.push(describe("retried", noun, &retried));
        }
        parts.join(", ")
    }
}

pub fn list_ids(ids: &[impl ToString]) -> String {
    let listed: Vec<String> = ids.iter().take(IDS_LISTED_MAX).map(ToString::to_string).collect();
    listed.join(", ") + if ids.len() > IDS_LISTED_MAX { " and more" } else { "" }
}

/// Returns a text such as ` (lines 3, 7)`, or nothing without a noun.
pub fn cite(noun: &str, numbers: &[u64]) -> String {
    match numbers {
        _ if numbers.is_empty() || noun.is_empty() => String::new(),
        [number] => format!(" ({noun} {number})"),
        _ if noun == "index" => format!(" (indexes {})", list_ids(numbers)),
        _ => format!(" ({noun}s {})", list_ids(numbers)),
    }
}

/// Compares any number of rows with their jobs. `request` has everything but the rows.
pub async fn compare(
    context: &CliContext,
    group: &str,
    rows: &[RowVersion],
    mut request: PlanRequest,
) -> Result<Vec<RowPlan>, CliError> {
    let names: BatchNames = rows.iter().enumerate().filter_map(|(at, row)| Some((row.name.as_deref()?, at))).collect();
    let mut planned = Vec::with_capacity(rows.len());
    loop {
        let start = planned.len();
        let end = rows.len().min(start + ROWS_PER_REQUEST);
        request.rows = (start..end).map(|position| link_to_earlier(rows, position, &names, &planned)).collect();

        let mut response = send(context, group, &request).await?;
        note_changed_groups(&mut request, &rows[start..end], &response.rows)?;
        planned.append(&mut response.rows);
        if end == rows.len() {
            return Ok(planned);
        }
    }
}

pub async fn send(context: &CliContext, group: &str, request: &PlanRequest) -> Result<PlanResponse, CliError> {
    let request = context.request(PlanRows(group.to_owned())).body(request);
    request.map_call(|call| call.map_call(|call| call.sent_by_job(running_job()))).send().await
}

/// Returns the user's live jobs that depend on these jobs, in the order of their IDs.
pub async fn read_dependents(
    context: &CliContext,
    group: &str,
    ids: &[JobId],
    kind: KeyKind,
) -> Result<Vec<ExistingJob>, CliError> {
    let mut dependents = Vec::new();
    for ids in ids.chunks(ROWS_PER_REQUEST) {
        let request = PlanRequest { kind: Some(kind), dependents_of: ids.to_vec(), ..PlanRequest::default() };
        dependents.extend(send(context, group, &request).await?.dependents);
    }
    dependents.sort_by_key(|job| job.id);
    dependents.dedup_by_key(|job| job.id);
    Ok(dependents)
}

/// Returns a row that looks up a unique key.
pub fn version_of(key: impl Into<std::sync::Arc<str>>) -> RowVersion {
    RowVersion { key: key.into(), ..RowVersion::default() }
}

/// Returns a row in which IDs replace the references to the rows of earlier requests.
fn link_to_earlier(rows: &[RowVersion], position: usize, names: &BatchNames, earlier: &[RowPlan]) -> RowVersion {
    let mut row = rows[position].clone();
    for depends in &mut row.depends {
        if let Some(input) = resolve_position(&depends.on, position, names).and_then(|input| earlier.get(input)) {
            depends.on = JobRef::Id(input.id.filter(|_| input.action != RowAction::Replace).unwrap_or(NEW_JOB));
        }
    }
    row
}

/// Tells the later requests which groups these rows give new jobs.
fn note_changed_groups(request: &mut PlanRequest, rows: &[RowVersion], plans: &[RowPlan]) -> Result<(), CliError> {
    if plans.len() != rows.len() {
        return Err(anyhow::anyhow!("invalid plan: expected one entry per row").into());
    }

    let changed = rows.iter().zip(plans).filter(|(_, plan)| matches!(plan.action, RowAction::Add | RowAction::Replace));
    request.changed_groups.extend(changed.flat_map(|(row, _)| row.groups.iter().cloned()));
    request.changed_groups.sort_unstable();
    request.changed_groups.dedup();
    Ok(())
}
