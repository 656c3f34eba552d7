//! `raftq queue set`: changes a queue's fairness and retention.

use raftq_api::{
    DeleteAfter, DeleteRequest, JobStatus, PauseRequest, PauseResponse,
    endpoints::{SetQueue, ShowPolicy},
};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    job_changes::{JobAction, Operation, RequiredSelector, count_matching},
    output::{confirm, queue_table::describe_retention},
    parse::{selector::SelectorArgs, units},
    requests::{
        decoded::Decoded,
        lookup::{self, NameKind},
    },
};

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("settings").required(true).multiple(true))]
pub struct QueueSetArgs {
    /// Queue name
    #[arg(value_parser = units::parse_name)]
    queue: String,
    /// Let the queue's tenants take turns within each priority
    #[arg(long, group = "settings", conflicts_with = "no_fair")]
    fair: bool,
    /// Start jobs of equal priority in submission order, which is the default for a queue
    #[arg(long, group = "settings")]
    no_fair: bool,
    /// Delete the queue's jobs this long after they finish, or `never`. `default` follows `raftq policy` again
    #[arg(long, group = "settings", value_name = "TIME", value_parser = parse_delete_after)]
    delete_after: Option<Setting<DeleteAfter>>,
    /// Finish a failed job that nobody has retried for this long, or `never`
    #[arg(long, group = "settings", value_name = "TIME", value_parser = parse_age)]
    finish_failed_after: Option<Setting<u64>>,
    /// Finish the oldest failed jobs beyond this number, or `unlimited`
    #[arg(long, group = "settings", value_name = "N", value_parser = parse_count)]
    failed_jobs_max: Option<Setting<u64>>,
    /// Do not ask before a change that deletes jobs
    #[arg(long, short)]
    yes: bool,
}

/// A new value, or `None` to remove the setting.
#[derive(Clone, Copy, Debug)]
struct Setting<T>(Option<T>);

pub async fn set(context: &CliContext, args: QueueSetArgs) -> CliResult {
    lookup::warn_of_similar(context, NameKind::Queue, &args.queue).await;
    if let Some(Setting(deletion)) = args.delete_after.filter(|_| !args.yes && confirm::is_interactive())
        && !Box::pin(confirm_deletions(context, &args.queue, deletion)).await?
    {
        return Ok(ExitKind::Failed);
    }

    let request = PauseRequest {
        fair: (args.fair || args.no_fair).then_some(args.fair),
        delete_after_ms: args.delete_after.map(|setting| setting.0),
        finish_failed_after_ms: args.finish_failed_after.map(|setting| setting.0),
        failed_jobs_max: args.failed_jobs_max.map(|setting| setting.0),
        ..PauseRequest::default()
    };
    let response = context.request(SetQueue(args.queue.clone())).body(&request).send_decoded().await;
    let Decoded { raw, typed: PauseResponse { retention, .. } } = response.map_err(CliError::with_flag_names)?;

    let fairness = request.fair.map(|is_fair| {
        if is_fair {
            "is fair: its tenants take turns within each priority".to_owned()
        } else {
            "is not fair: its jobs start in submission order within each priority".to_owned()
        }
    });
    let retention = retention.map(|retention| match describe_retention(&retention) {
        rules if rules.is_empty() => "follows the cluster's retention policy".to_owned(),
        rules => rules.join(", "),
    });

    let sentences: Vec<String> = fairness
        .into_iter()
        .chain(retention)
        .map(|description| format!("Queue {} {description}.", args.queue))
        .collect();
    context.output.outcome(&sentences.join(" "), &raw)?;
    Ok(ExitKind::Ok)
}

/// Without a `deletion`, the cluster's policy applies to the queue again.
async fn confirm_deletions(context: &CliContext, queue: &str, deletion: Option<DeleteAfter>) -> Result<bool, CliError> {
    let age_ms = match deletion {
        Some(DeleteAfter::Ms(age_ms)) => Some(age_ms),
        Some(DeleteAfter::Never) => None,
        None => context.request(ShowPolicy).send().await?.delete_after_ms,
    };
    let Some(cutoff) = age_ms.and_then(|age_ms| context.output.render_context().now.checked_sub(age_ms)) else {
        return Ok(true);
    };

    let selection = SelectorArgs { queue: Some(queue.to_owned()), archived: true, ..SelectorArgs::default() };
    let selection = selection.with_statuses(&JobStatus::FINAL).and_filter([format!("ended_at < {cutoff}")]);
    let target = RequiredSelector { selection, dry_run: true, yes: true };
    let action = JobAction::new(Operation::Delete(DeleteRequest::default()), "delete", "delete --state canceled");
    match count_matching(context, &target, &action).await?.matched {
        0 => Ok(true),
        jobs => confirm::confirm_jobs(context, "change the retention, and delete", jobs),
    }
}

fn parse_delete_after(text: &str) -> Result<Setting<DeleteAfter>, String> {
    if text == "default" {
        return Ok(Setting(None));
    }
    parse_age(text).map(|Setting(age_ms)| Setting(Some(age_ms.map_or(DeleteAfter::Never, DeleteAfter::Ms))))
}

fn parse_age(text: &str) -> Result<Setting<u64>, String> {
    let age = units::parse_retention(text)?;
    Ok(Setting(age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX))))
}

fn parse_count(text: &str) -> Result<Setting<u64>, String> {
    if text == "unlimited" {
        return Ok(Setting(None));
    }
    text.parse().map(|count| Setting(Some(count))).map_err(|_| "expected a number of jobs, or unlimited".to_owned())
}
