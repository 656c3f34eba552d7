//! `raftq submit --dry-run`: prints the first commands, and the plan for jobs that may have been submitted before.

use std::time::Duration;

use raftq_api::{JobSpec, spec::exec_args::format_command_line};
use serde_json::json;

use super::{
    bulk::{self, BulkOptions},
    job_reader::{JobList, JobReader, ParsedJob},
    list_plan::ListPlan,
    step_keys::StepKeys,
};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::format::pluralize,
    requests::legacy,
    spec_args::{conflict_args::ConflictArgs, placeholders::VARIABLE_PREFIX},
};

const JOBS_PRINTED_MAX: u64 = 10;
/// How long a dry run that also works without a cluster waits for one.
const CLUSTER_WAIT: Duration = Duration::from_secs(3);
const NOT_COMPARED: &str = "these jobs were not compared with the cluster's; --once skips those that already exist";

pub async fn print_job(context: &CliContext, spec: JobSpec, conflict: ConflictArgs) -> CliResult {
    spec.clone().check().map_err(|rejection| CliError::Rejected(rejection.into()).with_flag_names())?;
    print(context, &spec)?;

    if conflict.once && can_compare(context).await {
        let mut plan = ListPlan::default();
        plan.add_unkeyed(1, &spec);
        plan.predict(context).await?;
        context.output.note(if plan.runs(0) { "would run 1 job" } else { "would keep the existing job" });
    } else {
        note_count(context, 1, conflict);
    }
    Ok(ExitKind::Ok)
}

pub async fn run(context: &CliContext, mut options: BulkOptions) -> CliResult {
    // Only `--key` requires a cluster that can compare jobs.
    let has_plan = options.keys.is_keyed() || (options.conflict.once && can_compare(context).await);
    if !has_plan {
        bulk::validate(context, &options)?;
        note_count(context, print_list(context, &options.jobs, |_, _| {})?, options.conflict);
        return Ok(ExitKind::Ok);
    }

    let (_, plan) = bulk::prepare(context, &mut options).await?;
    let (Some(mut plan), JobList::Table { jobs, .. }) = (plan, &options.jobs) else {
        return print_list_plan(context, &options).await;
    };
    plan.compare_inputs(context, jobs).await?;

    if options.keys.is_keyed() {
        for (_, position) in (0..JOBS_PRINTED_MAX).zip(plan.rows_to_run()) {
            let spec = jobs.spec(position).map_err(CliError::usage)?;
            print(context, &JobSpec::new(spec, jobs.template.extras.clone()))?;
        }
    } else {
        print_list(context, &options.jobs, |_, _| {})?;
    }

    plan.print_summary(context, jobs);
    Ok(ExitKind::Ok)
}

async fn can_compare(context: &CliContext) -> bool {
    let rules = tokio::time::timeout(CLUSTER_WAIT, legacy::cluster_rules(context)).await;
    matches!(rules, Ok(Ok(rules)) if rules.keyed_rows)
}

async fn print_list_plan(context: &CliContext, options: &BulkOptions) -> CliResult {
    let list = &options.jobs;
    let mut plan = ListPlan::new(options);
    if options.keys.is_keyed() {
        plan_steps(context, list, &mut plan).await?;
    } else {
        print_list(context, list, |line, spec| plan.add_unkeyed(line, spec))?;
        plan.predict(context).await?;
    }

    plan.report(context, options).await;
    if !list.is_sweep() && !options.new_batch {
        plan.print_repairs(context).await?;
    }
    Ok(ExitKind::Ok)
}

/// Plans a file with `--key as`, and prints the first commands that would run.
async fn plan_steps(context: &CliContext, list: &JobList, plan: &mut ListPlan) -> Result<(), CliError> {
    let mut keys = StepKeys::for_user(context).await?;
    let mut jobs = JobReader::open(list)?;

    // Standard input cannot be read again.
    let mut specs = Vec::new();
    while let Some((line, spec)) = next_spec(&mut jobs)? {
        keys.key_of(&spec, line).map_err(|fault| invalid_line(line, &fault.message))?;
        keys.plan_job(plan, &spec, line);
        specs.push(spec);
    }
    plan.predict(context).await?;

    for (_, position) in (0..JOBS_PRINTED_MAX).zip((0..specs.len()).filter(|position| plan.runs(*position))) {
        print(context, &specs[position])?;
    }
    Ok(())
}

/// Passes each job and its line to `visit`, and returns the number of jobs.
fn print_list(context: &CliContext, list: &JobList, mut visit: impl FnMut(u64, &JobSpec)) -> Result<u64, CliError> {
    let mut jobs = JobReader::open(list)?;
    let mut count = 0;
    while let Some((line, spec)) = next_spec(&mut jobs)? {
        if count < JOBS_PRINTED_MAX {
            print(context, &spec)?;
        }
        visit(line, &spec);
        count += 1;
    }
    Ok(count)
}

fn next_spec(jobs: &mut JobReader<'_>) -> Result<Option<(u64, Box<JobSpec>)>, CliError> {
    let Some(job) = jobs.next().map_err(|error| invalid_line(error.line, &error.what))? else { return Ok(None) };
    match job.what {
        ParsedJob::Spec(spec) => Ok(Some((job.line, spec))),
        ParsedJob::Invalid(_, fault) => Err(invalid_line(job.line, &fault.message)),
    }
}

fn invalid_line(line: u64, cause: &str) -> CliError {
    CliError::usage(format!("line {line}: {cause}"))
}

fn print(context: &CliContext, spec: &JobSpec) -> Result<(), CliError> {
    let command = spec.argv.as_ref().map(|argv| format_command_line(argv.iter().map(String::as_str)));
    match command.or_else(|| shell_line(spec)).filter(|_| !context.output.is_json()) {
        Some(command) => context.output.line(&command)?,
        None => context.output.json(&json!(spec))?,
    }
    Ok(())
}

/// All rows have the same shell text, so a comment shows the values of its placeholders.
fn shell_line(spec: &JobSpec) -> Option<String> {
    let text = spec.shell.as_ref()?;
    let describe = |(variable, value): (&String, &String)| {
        let column = variable.strip_prefix(VARIABLE_PREFIX).filter(|_| text.contains(&format!("${{{variable}}}")))?;
        Some(format!("{column}={}", json!(value)))
    };
    let values: Vec<String> = spec.env.iter().flatten().filter_map(describe).collect();
    Some(if values.is_empty() { text.clone() } else { format!("{text}  # {}", values.join(" ")) })
}

fn note_count(context: &CliContext, count: u64, conflict: ConflictArgs) {
    let shown =
        if count > JOBS_PRINTED_MAX { format!(", starting with these {JOBS_PRINTED_MAX}") } else { String::new() };
    context.output.note(&format!("would submit {}{shown}", pluralize(count, "job")));
    if conflict.once {
        context.output.note(NOT_COMPARED);
    }
}
