//! `raftq submit --dry-run`: prints the first commands, and the plan of a table that may have been submitted before.

use std::time::Duration;

use raftq_api::{JobSpec, spec::exec_args::format_command_line};
use serde_json::json;

use super::{
    bulk::{self, BulkOptions},
    job_reader::{JobList, JobReader, ParsedJob},
};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::format::pluralize,
    requests::legacy,
    spec_args::placeholders::VARIABLE_PREFIX,
};

const JOBS_PRINTED_MAX: u64 = 10;
/// How long a dry run that also works without a cluster waits for one.
const CLUSTER_WAIT: Duration = Duration::from_secs(3);
const NOT_COMPARED: &str = "these jobs were not compared with the cluster's; --once skips those that already exist";

pub fn print_job(context: &CliContext, spec: JobSpec) -> CliResult {
    spec.clone().check().map_err(|rejection| CliError::Rejected(rejection.into()).with_flag_names())?;
    print(context, &spec)?;
    note_count(context, 1);
    Ok(ExitKind::Ok)
}

pub async fn run(context: &CliContext, mut options: BulkOptions) -> CliResult {
    let plan = match has_plan(context, &options).await {
        true => bulk::prepare(context, &mut options).await?.1,
        false => bulk::validate(context, &options).map(|_| None)?,
    };
    let (Some(plan), JobList::Table { jobs, .. }) = (plan, &options.jobs) else {
        note_count(context, print_list(context, &options.jobs)?);
        if options.conflict.once {
            context.output.note(NOT_COMPARED);
        }
        return Ok(ExitKind::Ok);
    };

    if options.keys.is_keyed() {
        for (_, position) in (0..JOBS_PRINTED_MAX).zip(plan.rows_to_run()) {
            let spec = jobs.spec(position).map_err(CliError::usage)?;
            print(context, &JobSpec::new(spec, jobs.template.extras.clone()))?;
        }
    } else {
        print_list(context, &options.jobs)?;
    }

    plan.print_summary(context, jobs);
    if !jobs.template.spec.depends.is_empty() {
        context.output.note("a kept row also runs again if the jobs that it depends on have changed");
    }
    Ok(ExitKind::Ok)
}

/// Only `--key` requires a cluster that can compare rows.
async fn has_plan(context: &CliContext, options: &BulkOptions) -> bool {
    if options.keys.is_keyed() {
        return true;
    }
    if !options.conflict.once || !matches!(options.jobs, JobList::Table { .. }) {
        return false;
    }
    let rules = tokio::time::timeout(CLUSTER_WAIT, legacy::cluster_rules(context)).await;
    matches!(rules, Ok(Ok(rules)) if rules.keyed_rows)
}

/// Returns the number of jobs.
fn print_list(context: &CliContext, list: &JobList) -> Result<u64, CliError> {
    let mut jobs = JobReader::open(list)?;
    let mut count = 0;
    while let Some(job) =
        jobs.next().map_err(|error| CliError::usage(format!("line {}: {}", error.line, error.what)))?
    {
        match job.what {
            ParsedJob::Spec(spec) if count < JOBS_PRINTED_MAX => print(context, &spec)?,
            ParsedJob::Spec(_) => {}
            ParsedJob::Invalid(_, fault) => {
                return Err(CliError::usage(format!("line {}: {}", job.line, fault.message)));
            }
        }
        count += 1;
    }
    Ok(count)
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

fn note_count(context: &CliContext, count: u64) {
    let shown =
        if count > JOBS_PRINTED_MAX { format!(", starting with these {JOBS_PRINTED_MAX}") } else { String::new() };
    context.output.note(&format!("would submit {}{shown}", pluralize(count, "job")));
}
