//! `raftq show`: shows all fields of one or more jobs.

mod piped;
mod steps;
mod view;

use raftq_api::{
    Field, FieldDisplay, JobId, OpRecord, WorkflowSummary,
    endpoints::{ListSteps, PageQuery, SelectPurpose, ShowJob, SummarizeSteps},
};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    job_changes::failed_workflows::describe_stored_failure,
    job_output::{self, OutputFilter},
    output,
    parse::selector::SelectorArgs,
    requests::{decoded::Decoded, job_json::JobJson, lookup, resolve_selector},
};

/// Which fields of a job to show.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DetailMode {
    All,
    /// Omits fields that have their default value.
    Brief,
}

#[derive(Debug, clap::Args)]
#[command(mut_arg("ids", |ids| ids.required_unless_present_any(SelectorArgs::PROPERTIES)))]
pub struct ShowArgs {
    #[command(flatten)]
    select: SelectorArgs,
    /// Show every field, including fields that have their default value
    #[arg(long, short)]
    all: bool,
    /// Print only the command's standard output and standard error
    #[arg(long)]
    output: bool,
    /// Print all steps and children of a workflow with their full results, as one JSON object per line
    #[arg(long, conflicts_with_all = ["all", "output"])]
    steps: bool,
}

pub async fn run(context: &CliContext, args: ShowArgs) -> CliResult {
    lookup::check_selection(context, &args.select).await?;

    if args.output {
        return job_output::print_selection(context, &args.select, SelectPurpose::Show, &OutputFilter::default(), None)
            .await;
    }

    let mut missing = false;
    let ids = resolve_selector::resolve_for_printing(context, &args.select, SelectPurpose::Show).await?;
    let is_selection = args.select.ids.len() > 1 || args.select.is_by_property();
    for (index, id) in ids.into_iter().enumerate() {
        match print_job(context, id, index > 0, &args).await {
            Ok(()) => {}
            Err(failure) if failure.rejection().is_some() && is_selection => {
                context.output.report_rejection("job", id, &failure.body());
                missing = true;
            }
            Err(failure) => return Err(failure),
        }
        context.output.check_stdout_open()?;
    }
    Ok(ExitKind::ok_if(!missing))
}

async fn print_job(context: &CliContext, id: u64, is_later_job: bool, args: &ShowArgs) -> Result<(), CliError> {
    if args.steps {
        return print_all_steps(context, id).await;
    }

    let job: &JobJson = &context.request(ShowJob(JobId(id))).send_decoded().await?;
    let workflow = read_workflow(context, job).await?;
    if context.output.is_json() {
        let mut document = job.raw.clone();
        if let Some(workflow) = workflow {
            document["workflow"] = workflow.raw;
        }
        return Ok(context.output.json(&document)?);
    }

    if is_later_job {
        context.output.line("")?;
    }
    let mode = if args.all { DetailMode::All } else { DetailMode::Brief };
    if context.output.is_terminal() {
        print_for_terminal(context, job, workflow, mode)
    } else {
        print_for_pipe(context, job, workflow, mode)
    }
}

fn print_for_terminal(
    context: &CliContext,
    job: &JobJson,
    workflow: Option<Decoded<WorkflowSummary>>,
    mode: DetailMode,
) -> Result<(), CliError> {
    let stored_failure = workflow.as_ref().and_then(|workflow| workflow.stored_failure.as_deref());
    let render_context = context.output.render_context();
    context.output.details(&view::describe(job, stored_failure, mode, render_context.now))?;

    if let Some(workflow) = workflow {
        context.output.raw(steps::render(job, &workflow, render_context).as_bytes())?;
    }
    Ok(())
}

fn print_for_pipe(
    context: &CliContext,
    job: &JobJson,
    workflow: Option<Decoded<WorkflowSummary>>,
    mode: DetailMode,
) -> Result<(), CliError> {
    let mut record = piped::record(job, mode);
    record.extend(workflow.iter().flat_map(|workflow| steps::record(workflow)));
    context.output.record(&record)?;

    if let Some(note) = workflow.and_then(|workflow| describe_stored_failure(job.id(), &workflow)) {
        context.output.note(&note);
    }
    Ok(())
}

/// Returns `None` if the job has neither steps nor unread signals.
async fn read_workflow(context: &CliContext, job: &JobJson) -> Result<Option<Decoded<WorkflowSummary>>, CliError> {
    let has_steps = job.step_count > 0;
    match context.request(SummarizeSteps(JobId(job.id()))).send_decoded().await {
        Ok(workflow) => Ok((has_steps || !workflow.signals.is_empty()).then_some(workflow)),
        // Nodes without workflows lack the route.
        Err(failure) if !has_steps && failure.rejection().is_some() => Ok(None),
        Err(failure) => Err(failure),
    }
}

async fn print_all_steps(context: &CliContext, id: u64) -> Result<(), CliError> {
    let mut query = PageQuery::default();
    loop {
        let page = context.between_polls().request(ListSteps(JobId(id))).query(&query).send().await?;
        let steps = page.steps.iter().map(serde_json::to_string);
        let children = page.children.iter().map(serde_json::to_string);
        for line in steps.chain(children) {
            // In JSON, a line break can only be whitespace between tokens.
            context.output.line(&line.expect("API types encode").replace(['\n', '\r'], " "))?;
        }
        context.output.check_stdout_open()?;

        query.after = page.next;
        if query.after.is_none() {
            return Ok(());
        }
    }
}

/// Formats an op's result, unless the result is absent or 0.
fn describe_result(op: &OpRecord) -> Option<String> {
    let result = op.result.to_value();
    (!result.is_null() && result != 0).then(|| output::format_cell("result", &result))
}

/// A field that only a newer node knows has no flags, and therefore gets a generic entry.
fn has_display(name: &str, flag: FieldDisplay) -> bool {
    Field::parse(name).is_some_and(|field| field.display().contains(&flag))
}
