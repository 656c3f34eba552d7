//! `raftq autoarchive`: archives all finished jobs that are older than a given age.

use std::time::Duration;

use raftq_api::{ArchiveAge, ArchiveRequest, JobStatus, endpoints::Autoarchive};
use raftq_common::clock::Clock;
use serde_json::json;

use crate::{
    context::CliContext,
    error::{CliResult, ExitKind},
    job_changes::{JobAction, Operation, RequiredSelector, count_matching},
    output::{confirm, format::pluralize},
    parse::{selector::SelectorArgs, units},
};

#[derive(Debug, clap::Args)]
pub struct AutoarchiveArgs {
    /// Minimum time since a job finished, such as 5m, 6h or 2d, or `all` for every finished job
    #[arg(value_parser = parse_archive_age)]
    age: ArchiveAge,
    /// Skip the confirmation prompt for multiple jobs. Scripts are never prompted
    #[arg(long, short = 'y')]
    yes: bool,
}

pub async fn autoarchive(context: &CliContext, args: AutoarchiveArgs) -> CliResult {
    if !args.yes && confirm::is_interactive() {
        let target = RequiredSelector { selection: finished_before(args.age), dry_run: true, yes: true };
        let action = JobAction::new(Operation::Archive, "archive", "archive");
        let jobs = count_matching(context, &target, &action).await?.matched;
        if jobs > 1 && !confirm::confirm_jobs(context, action.prompt, jobs)? {
            return Ok(ExitKind::Failed);
        }
    }

    // Each request archives one chunk, and returns the position at which the next one starts.
    let progress = context.output.progress(None, "archived");
    let mut archived = 0;
    let mut after = None;
    let left = loop {
        let request = ArchiveRequest { age_s: Some(args.age), after, ..ArchiveRequest::default() };
        let chunk = context.request(Autoarchive).body(&request).send().await?;
        archived += chunk.archived;
        progress.inc(chunk.archived);
        if chunk.left == 0 || chunk.next.is_none() {
            break chunk.left;
        }
        after = chunk.next;
    };
    progress.finish_and_clear();

    if context.output.is_json() {
        context.output.json(&json!({ "archived": archived, "left": left }))?;
    } else if context.output.is_terminal() && left == 0 {
        context.output.line(&format!("Archived {}.", pluralize(archived, "job")))?;
    } else {
        context.output.record(&[("archived", archived.to_string()), ("left", left.to_string())])?;
    }
    Ok(ExitKind::Ok)
}

/// Returns the selection for `autoarchive`.
fn finished_before(age: ArchiveAge) -> SelectorArgs {
    let filter = match age {
        ArchiveAge::All => None,
        ArchiveAge::Seconds(age) => {
            let before = Clock::system().wall_ms().saturating_sub(age.saturating_mul(1000));
            Some(format!("ended_at <= {before}"))
        }
    };
    SelectorArgs { status: Some(JobStatus::join(&JobStatus::FINAL)), filter, ..SelectorArgs::default() }
}

fn parse_archive_age(text: &str) -> Result<ArchiveAge, String> {
    match text {
        "all" => Ok(ArchiveAge::All),
        text => units::parse_duration(text).map(|age: Duration| ArchiveAge::Seconds(age.as_secs())),
    }
}
