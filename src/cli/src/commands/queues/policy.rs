//! `raftq policy`: shows and changes cluster-wide limits and retention.

use std::time::Duration;

use raftq_api::{PolicyResponse, PolicyView};
use raftq_client::Method;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{details::Details, humanize},
    parse::units,
};

#[derive(Debug, clap::Args)]
pub struct PolicyArgs {
    /// Maximum number of unfinished jobs. The cluster rejects submissions beyond this limit [default: 1000000]
    #[arg(long, value_name = "N")]
    live_jobs_max: Option<u64>,
    /// Archive jobs this long after they finish, or `never` [default: 7d]
    #[arg(long, value_name = "TIME", value_parser = parse_duration_or_never)]
    archive_after: Option<OptionalDuration>,
    /// Delete jobs this long after they finish, or `never`. Lowers --archive-after if necessary [default: never]
    #[arg(long, value_name = "TIME", value_parser = parse_duration_or_never)]
    delete_after: Option<OptionalDuration>,
    /// Put jobs on hold while they are too large for every known worker [default: false]
    #[arg(long, value_name = "true|false")]
    bury_impossible: Option<bool>,
    /// Shell command to run when a job fails or a scheduled run cannot be submitted. The command receives a report on
    /// standard input. An empty string removes the command [default: none]
    #[arg(long, value_name = "COMMAND", allow_hyphen_values = true)]
    on_failure: Option<String>,
}

/// A duration, or `never`.
#[derive(Clone, Copy, Debug)]
struct OptionalDuration(Option<Duration>);

fn parse_duration_or_never(text: &str) -> Result<OptionalDuration, String> {
    if text == "never" {
        Ok(OptionalDuration(None))
    } else {
        units::parse_duration(text).map(|time| OptionalDuration(Some(time)))
    }
}

pub async fn policy(context: &CliContext, args: PolicyArgs) -> CliResult {
    let mut change = Map::new();
    let milliseconds = |limit: OptionalDuration| limit.0.map_or(Value::Null, |time| json!(time.as_millis() as u64));
    change.extend(args.live_jobs_max.map(|max| ("live_jobs_max".to_owned(), max.into())));
    change.extend(args.archive_after.map(|limit| ("archive_after_ms".to_owned(), milliseconds(limit))));
    change.extend(args.delete_after.map(|limit| ("delete_after_ms".to_owned(), milliseconds(limit))));
    change.extend(args.bury_impossible.map(|bury| ("bury_impossible".to_owned(), bury.into())));
    let command = args.on_failure.map(|command| if command.trim().is_empty() { Value::Null } else { command.into() });
    change.extend(command.map(|command| ("on_failure_run".to_owned(), command)));
    let mut response: Value = if change.is_empty() {
        context.read("/v1/policy", &[]).await?
    } else {
        context.write(Method::PUT, "/v1/policy", &change).await.map_err(CliError::with_flag_names)?
    };
    // The notice goes to standard error, so that standard output contains only the policy.
    if let Ok(PolicyResponse { policy, notice: Some(notice) }) = PolicyResponse::deserialize(&response) {
        let age = policy.archive_after_ms.map(Duration::from_millis);
        let age = age.map_or_else(|| "never".to_owned(), units::format_duration);
        context.output.note(&format!("--archive-after is now {age}: {}", notice.message));
    }
    if let Some(fields) = response.as_object_mut() {
        fields.remove("notice");
    }
    match PolicyView::deserialize(&response) {
        Ok(policy) if context.output.is_terminal() => context.output.details(&describe(&policy))?,
        _ => context.output.document(&response)?,
    }
    Ok(ExitKind::Ok)
}

fn describe(policy: &PolicyView) -> Details {
    let age = |ms: Option<u64>| ms.map_or_else(|| "never".to_owned(), humanize::duration);
    let mut details = Details::default();
    details.add("Unfinished jobs", format!("at most {}", policy.live_jobs_max));
    details.add("Archive after", age(policy.archive_after_ms));
    details.add("Delete after", age(policy.delete_after_ms));
    details.add("Oversized jobs", if policy.bury_impossible { "put on hold" } else { "keep waiting" });
    details.add("Pool timeout", humanize::duration(policy.pool_timeout_ms));
    details.add("On failure", policy.on_failure_run.as_deref().unwrap_or("no command"));
    details
}
