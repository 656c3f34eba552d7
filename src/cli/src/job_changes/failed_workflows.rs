//! Warns of the failed workflows for which a retry does less than a user would expect.

use raftq_api::{
    Field, JobRecord, JobState, JobStatus, WorkflowSummary,
    endpoints::{JobListQuery, SummarizeSteps},
};

use crate::{context::CliContext, error::CliError, parse::selector::SelectorArgs, requests::pagination::PAGE_MAX};

/// Each workflow takes a separate request, and a warning needs only one example.
const EXAMPLES_MAX: usize = 20;

/// Points to `retry --from` if a plain retry cannot repair one of the selected workflows.
pub async fn warn_of_stored_failures(context: &CliContext, selection: &SelectorArgs) -> Result<(), CliError> {
    let workflows = read_examples(context, selection).await?;
    if let Some(note) = workflows.iter().find_map(|(id, workflow)| describe_stored_failure(*id, workflow)) {
        context.output.note(&note);
    }
    Ok(())
}

/// Returns `None` unless a plain retry would only replay a failure.
pub fn describe_stored_failure(id: u64, workflow: &WorkflowSummary) -> Option<String> {
    let step = workflow.stored_failure.as_ref()?;
    Some(format!(
        "a plain retry of job {id} only replays the stored failure of step {step}; to restart such workflows, use `raftq \
         retry --from STEP`, which discards a step and all later ones, without undoing them"
    ))
}

/// Reads the first failed workflows of a selection. Ignores rejections, such as those of a node without workflows.
async fn read_examples(
    context: &CliContext,
    selection: &SelectorArgs,
) -> Result<Vec<(u64, WorkflowSummary)>, CliError> {
    if !selection.state.is_empty() && !selection.state.contains(&JobState::Failed) {
        return Ok(Vec::new());
    }

    match summarize_first_page(context, selection).await {
        Err(failure) if failure.rejection().is_some() => Ok(Vec::new()),
        outcome => outcome,
    }
}

async fn summarize_first_page(
    context: &CliContext,
    selection: &SelectorArgs,
) -> Result<Vec<(u64, WorkflowSummary)>, CliError> {
    let mut failed = selection.clone().and_filter(["state = failed and step_count > 0".to_owned()]);
    if !failed.restricts_state() && failed.ids.is_empty() {
        failed = failed.with_statuses(&[JobStatus::Buried]);
    }

    let query = JobListQuery {
        ids: failed.id_chunks(PAGE_MAX).into_iter().next().flatten(),
        fields: Some(Field::join(&[Field::Id])),
        limit: failed.ids.is_empty().then_some(EXAMPLES_MAX),
        ..failed.properties()
    };
    let mut jobs = context.read_job_page::<JobRecord>(&query).await?.jobs;
    jobs.retain(|job| !job.missing);
    jobs.truncate(EXAMPLES_MAX);

    let mut workflows = Vec::new();
    for job in jobs {
        workflows.push((job.id.0, context.request(SummarizeSteps(job.id)).send().await?));
    }
    Ok(workflows)
}
