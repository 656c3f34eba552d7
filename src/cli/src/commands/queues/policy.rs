//! `raftq policy`: shows and changes cluster-wide limits and retention.

use std::time::Duration;

use clap::ValueEnum;
use raftq_api::{
    PolicyRequest, PolicyResponse, PolicyView,
    endpoints::{PreviewPolicy, SetPolicy, ShowPolicy},
};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{confirm, details::Details, humanize},
    parse::units,
    requests::decoded::Decoded,
    spec_args::OnFailureArg,
};

#[derive(Debug, clap::Args)]
pub struct PolicyArgs {
    /// Maximum number of unfinished jobs. The cluster rejects submissions beyond this limit [default: 1000000]
    #[arg(long, value_name = "N", value_parser = raftq_types::units::parse_count)]
    live_jobs_max: Option<u64>,
    /// Archive jobs this long after they finish, or `never` [default: 7d]
    #[arg(long, value_name = "TIME", value_parser = parse_duration_or_never)]
    archive_after: Option<OptionalDuration>,
    /// Delete jobs this long after they finish, or `never`. Lowers --archive-after if necessary [default: never]
    #[arg(long, value_name = "TIME", value_parser = parse_duration_or_never)]
    delete_after: Option<OptionalDuration>,
    /// Put jobs on hold while they are too large for every known worker [default: false]
    #[arg(long = "hold-impossible", value_name = "true|false")]
    hold_impossible: Option<bool>,
    /// Shell command to run when a job fails or a scheduled run cannot be submitted. The command receives a report on
    /// standard input. An empty string removes the command [default: none]
    #[arg(long = "on-failure-run", value_name = "COMMAND", allow_hyphen_values = true)]
    on_failure: Option<String>,
    /// Longest time for which a worker can delay a limit group [default: 1d]
    #[arg(long, value_name = "TIME", value_parser = units::parse_duration)]
    limit_delay_max: Option<Duration>,
    /// Do not ask before a change that deletes jobs
    #[arg(long, short)]
    yes: bool,
}

impl PolicyArgs {
    fn into_request(self) -> PolicyRequest {
        let milliseconds = |limit: OptionalDuration| limit.0.map(|time| time.as_millis() as u64);
        PolicyRequest {
            live_jobs_max: self.live_jobs_max,
            archive_after_ms: self.archive_after.map(milliseconds),
            delete_after_ms: self.delete_after.map(milliseconds),
            pool_timeout_ms: None,
            hold_impossible: self.hold_impossible,
            on_failure_run: self.on_failure.map(|command| (!command.trim().is_empty()).then(|| command.into())),
            limit_delay_max_ms: self.limit_delay_max.map(|time| time.as_millis() as u64),
        }
    }
}

/// A duration, or `never`.
#[derive(Clone, Copy, Debug)]
struct OptionalDuration(Option<Duration>);

fn parse_duration_or_never(text: &str) -> Result<OptionalDuration, String> {
    units::parse_retention(text).map(OptionalDuration)
}

pub async fn policy(context: &CliContext, args: PolicyArgs) -> CliResult {
    if let Some(word) = args.on_failure.as_deref().filter(|word| OnFailureArg::from_str(word, false).is_ok()) {
        return Err(CliError::usage(format!(
            "the policy takes a shell command, so every failure would run `{word}`; to choose what becomes of a failed \
             job, use `raftq submit --on-failure {word}`"
        )));
    }

    let may_prompt = !args.yes && confirm::is_interactive();
    let change = args.into_request();
    if may_prompt && !confirm_deletions(context, &change).await? {
        return Ok(ExitKind::Failed);
    }

    let Decoded { mut raw, typed: PolicyResponse { policy, notice } } = if change == PolicyRequest::default() {
        context.request(ShowPolicy).send_as().await?
    } else {
        context.request(SetPolicy).body(&change).send_decoded().await.map_err(CliError::with_flag_names)?
    };

    // The notice goes to standard error, so that standard output contains only the policy.
    if let Some(notice) = notice {
        let age = policy.archive_after_ms.map(Duration::from_millis);
        let age = age.map_or_else(|| "never".to_owned(), units::format_duration);
        context.output.note(&format!("--archive-after is now {age}: {}", notice.message));
    }
    if let Some(fields) = raw.as_object_mut() {
        fields.remove("notice");
    }

    if context.output.is_terminal() {
        context.output.details(&describe(&policy))?;
    } else {
        context.output.document(&raw)?;
    }
    Ok(ExitKind::Ok)
}

async fn confirm_deletions(context: &CliContext, change: &PolicyRequest) -> Result<bool, CliError> {
    if change.archive_after_ms.flatten().or(change.delete_after_ms.flatten()).is_none() {
        return Ok(true);
    }
    match context.request(PreviewPolicy).body(change).send().await?.would_delete {
        0 => Ok(true),
        count => confirm::confirm_jobs(context, "change the policy, and delete", count),
    }
}

fn describe(policy: &PolicyView) -> Details {
    let age = |ms: Option<u64>| ms.map_or_else(|| "never".to_owned(), humanize::duration);
    let mut details = Details::default();
    details.add("Unfinished jobs", format!("at most {}", policy.live_jobs_max));
    details.add("Archive after", age(policy.archive_after_ms));
    details.add("Delete after", age(policy.delete_after_ms));
    details.add("Oversized jobs", if policy.hold_impossible { "put on hold" } else { "keep waiting" });
    details.add("Pool timeout", humanize::duration(policy.pool_timeout_ms));
    details.add("On failure", policy.on_failure_run.as_deref().unwrap_or("no command"));
    details.add("Limit delays", format!("at most {}", humanize::duration(policy.limit_delay_max_ms)));
    details
}
