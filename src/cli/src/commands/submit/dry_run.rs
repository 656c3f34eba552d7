//! `raftq submit --dry-run`: prints the first commands, and the plan for jobs that may have been submitted before.

use std::time::Duration;

use raftq_api::{Spec, endpoints::ShowCluster, spec::exec_args::format_command_line};
use serde_json::json;

use super::{
    bulk::{self, BulkOptions, PreparedList},
    job_reader::{JobList, JobReader},
    keyed::{KeyedPlan, Purpose},
    list_plan::ListPlan,
};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::format::pluralize,
    spec_args::{conflict_args::ConflictArgs, placeholders::VARIABLE_PREFIX},
};

const JOBS_PRINTED_MAX: u64 = 10;
/// How long a dry run that also works without a cluster waits for one.
const CLUSTER_WAIT: Duration = Duration::from_secs(3);
const NOT_COMPARED: &str = "these jobs were not compared with the cluster's; --once skips those that already exist";

pub async fn print_job(
    context: &CliContext,
    spec: Spec,
    conflict: ConflictArgs,
    keyed: Option<KeyedPlan>,
) -> CliResult {
    super::check_spec(&spec)?;
    if keyed.as_ref().is_none_or(|plan| plan.actions.runs(0)) {
        print(context, &spec)?;
    }

    if let Some(plan) = keyed {
        plan.report(context, None);
    } else if conflict.once && is_reachable(context).await {
        let mut plan = ListPlan::new(None, Purpose::DryRun);
        plan.add(1, &spec);
        plan.compare(context, false).await?;
        context.output.note(if plan.actions.runs(0) { "would run 1 job" } else { "would keep the existing job" });
    } else {
        note_count(context, 1, conflict);
    }
    Ok(ExitKind::Ok)
}

pub async fn run(context: &CliContext, mut options: BulkOptions) -> CliResult {
    // Only `--key` requires a cluster.
    let has_plan = options.keys.is_keyed() || (options.conflict.once && is_reachable(context).await);
    if !has_plan {
        bulk::validate(context, &options)?;
        note_count(context, print_list(context, &options.jobs, |_, _| {})?, options.conflict);
        return Ok(ExitKind::Ok);
    }

    let PreparedList { keyed, .. } = bulk::prepare(context, &mut options, Purpose::DryRun).await?;
    let list = &options.jobs;
    if let Some(plan) = keyed {
        print_jobs_that_run(context, list, &plan)?;
        plan.report(context, list.table());
    } else {
        let mut plan = ListPlan::new(Some(list), Purpose::DryRun);
        print_list(context, list, |line, spec| plan.add(line, spec))?;
        plan.compare(context, options.new_batch).await?;
        plan.report(context, list);
    }
    Ok(ExitKind::Ok)
}

async fn is_reachable(context: &CliContext) -> bool {
    matches!(tokio::time::timeout(CLUSTER_WAIT, context.request(ShowCluster).send()).await, Ok(Ok(_)))
}

fn print_jobs_that_run(context: &CliContext, list: &JobList, plan: &KeyedPlan) -> Result<(), CliError> {
    let mut jobs = JobReader::open(list)?;
    let mut printed = 0;
    for position in list.sent_positions(plan.rows.len()) {
        let Some((_, spec)) = jobs.next_spec()?.filter(|_| printed < JOBS_PRINTED_MAX) else { break };
        if plan.actions.runs(position) {
            print(context, &spec)?;
            printed += 1;
        }
    }
    Ok(())
}

/// Passes each job and its line to `visit`, and returns the number of jobs.
fn print_list(context: &CliContext, list: &JobList, mut visit: impl FnMut(u64, &Spec)) -> Result<u64, CliError> {
    let mut jobs = JobReader::open(list)?;
    let mut count = 0;
    while let Some((line, spec)) = jobs.next_spec()? {
        if count < JOBS_PRINTED_MAX {
            print(context, &spec)?;
        }
        visit(line, &spec);
        count += 1;
    }
    Ok(count)
}

fn print(context: &CliContext, spec: &Spec) -> Result<(), CliError> {
    let command = spec.argv.as_ref().map(|argv| format_command_line(argv.iter().map(String::as_str)));
    match command.or_else(|| shell_line(spec)).filter(|_| !context.output.is_json()) {
        Some(command) => context.output.line(&command)?,
        None => context.output.json(&json!(spec))?,
    }
    Ok(())
}

/// All rows have the same shell text, so a comment shows the values of its placeholders.
fn shell_line(spec: &Spec) -> Option<String> {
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
