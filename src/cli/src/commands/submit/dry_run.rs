//! `raftq submit --dry-run`: prints the first commands, without contacting the cluster.

use raftq_api::{JobSpec, spec::exec_args::format_command_line};
use serde_json::json;

use super::job_reader::{JobList, JobReader, ParsedJob};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::format::pluralize,
};

const JOBS_PRINTED_MAX: u64 = 10;

pub fn print_job(context: &CliContext, spec: JobSpec) -> CliResult {
    spec.clone().check().map_err(|rejection| CliError::Rejected(rejection.into()).with_flag_names())?;
    print(context, &spec)?;
    note_count(context, 1);
    Ok(ExitKind::Ok)
}

pub fn print_list(context: &CliContext, list: &JobList) -> CliResult {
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
    note_count(context, count);
    Ok(ExitKind::Ok)
}

fn print(context: &CliContext, spec: &JobSpec) -> Result<(), CliError> {
    let command = spec.argv.as_ref().map(|argv| format_command_line(argv.iter().map(String::as_str)));
    match command.or_else(|| spec.shell.clone()).filter(|_| !context.output.is_json()) {
        Some(command) => context.output.line(&command)?,
        None => context.output.json(&json!(spec))?,
    }
    Ok(())
}

fn note_count(context: &CliContext, count: u64) {
    let shown =
        if count > JOBS_PRINTED_MAX { format!(", starting with these {JOBS_PRINTED_MAX}") } else { String::new() };
    context.output.note(&format!("would submit {}{shown}", pluralize(count, "job")));
}
