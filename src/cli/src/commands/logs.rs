//! `raftq logs`: prints all or part of a job's output.

use raftq_api::{ErrorBody, Field, OpRecord, endpoints::SelectPurpose};
use raftq_types::error_code::ErrorCode;
use regex::bytes::{Regex, RegexBuilder};

use crate::{
    context::CliContext,
    error::{CliError, CliResult},
    job_output::{self, OutputFilter},
    parse::selector::SelectorArgs,
    requests::output_reader::StreamName,
    requests::{lookup, resolve_selector},
};

#[derive(Debug, clap::Args)]
#[command(
    mut_arg("ids", |ids| ids.required_unless_present_any(SelectorArgs::PROPERTIES)),
    mut_arg("name", |name| name.short(None))
)]
pub struct LogsArgs {
    #[command(flatten)]
    select: SelectorArgs,
    /// Keep printing output until the job finishes, like `raftq watch`. With several jobs, print each job's output when
    /// the job finishes
    #[arg(long, short)]
    follow: bool,
    /// Print only the last N lines of each stream [default: all lines]
    #[arg(long, short = 'n', value_name = "N")]
    tail: Option<u64>,
    /// Print only the first N lines of each stream [default: all lines]
    #[arg(long, value_name = "N", conflicts_with_all = ["tail", "follow"])]
    head: Option<u64>,
    /// Print only lines that match this regular expression [default: all lines]
    #[arg(long, value_name = "PATTERN", value_parser = parse_pattern, allow_hyphen_values = true)]
    grep: Option<Regex>,
    /// Print the output of this run of one job. `raftq show` lists the runs that have ended [default: the latest run]
    #[arg(long, value_name = "N", conflicts_with_all = ["attempt", "follow"])]
    run: Option<u32>,
    /// Print the output of this attempt. An interrupted run is not an attempt [default: the latest run]
    #[arg(long, value_name = "N")]
    attempt: Option<u64>,
    /// Print the output of this op, counting from 0 [default: the op that ran last]
    #[arg(long, value_name = "N")]
    op: Option<u64>,
    /// Print only the command's standard output
    #[arg(long, conflicts_with = "stderr")]
    stdout: bool,
    /// Print only the command's standard error, on standard output
    #[arg(long)]
    stderr: bool,
}

/// Compiles a pattern. An invalid regular expression is matched literally.
fn parse_pattern(text: &str) -> Result<Regex, String> {
    RegexBuilder::new(text).build().or_else(|_| Regex::new(&regex::escape(text))).map_err(|error| error.to_string())
}

impl LogsArgs {
    fn output_filter(&self) -> OutputFilter {
        let name = if self.stdout {
            Some(StreamName::Stdout)
        } else if self.stderr {
            Some(StreamName::Stderr)
        } else {
            None
        };
        OutputFilter {
            op: self.op,
            attempt: self.attempt,
            lease: None,
            name,
            pattern: self.grep.clone(),
            tail: self.tail,
        }
    }
}

pub async fn run(context: &CliContext, args: LogsArgs) -> CliResult {
    if args.follow {
        return follow(context, args).await;
    }
    lookup::check_selection(context, &args.select).await?;

    let filter = match args.run {
        Some(number) => select_run(context, &args.select, args.output_filter(), number).await?,
        None => args.output_filter(),
    };
    job_output::print_selection(context, &args.select, SelectPurpose::Logs, &filter, args.head).await
}

/// Narrows the filter to one run, which its lease identifies.
async fn select_run(
    context: &CliContext,
    jobs: &SelectorArgs,
    filter: OutputFilter,
    number: u32,
) -> Result<OutputFilter, CliError> {
    let [id] = resolve_selector::resolve_for_printing(context, jobs, SelectPurpose::Logs).await?[..] else {
        return Err(CliError::usage("--run needs exactly one job"));
    };
    let job = context.read_job(id, &[Field::Id, Field::Ops]).await?;

    let has_run = |op: &OpRecord| op.history.iter().any(|run| run.lease.is_some());
    let op = job.ops.iter().rfind(|op| filter.op.map_or_else(|| has_run(op), |index| index == u64::from(op.index)));
    let lease = op.and_then(|op| job.runs(op).find(|(run, _)| *run == number)?.1.lease);
    let Some((op, lease)) = op.zip(lease) else {
        let message = format!("job {id} has no record of run {number}; `raftq show {id}` lists its runs");
        return Err(CliError::Rejected(ErrorBody::new(ErrorCode::NotFound.as_str(), message)));
    };
    Ok(OutputFilter { op: Some(op.index.into()), lease: Some(lease.0), ..filter })
}

/// `raftq logs -f` and `raftq tail`.
pub async fn follow(context: &CliContext, args: LogsArgs) -> CliResult {
    if args.run.is_some() {
        return Err(CliError::usage("cannot follow a run that has ended; use `raftq logs --run`"));
    }
    lookup::check_selection(context, &args.select).await?;

    job_output::follow_selection(context, &args.select, SelectPurpose::Logs, &args.output_filter()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_regex_is_matched_literally() {
        assert!(parse_pattern("foo(").unwrap().is_match(b"a foo( b"));
        assert!(parse_pattern("a|b").unwrap().is_match(b"b"));
    }
}
