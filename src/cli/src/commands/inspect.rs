//! Read-only commands: `why`, `events` and `workers`.

use raftq_api::{JobView, WhyResponse, WorkerListResponse, json::big_numbers};
use serde_json::{Value, json};

use super::{evict_worker, wait::blockers};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::format::relative_time,
    parse::units::{self, IdRange},
    requests::{decoded::Decoded, job_json},
};

#[derive(Debug, clap::Args)]
pub struct WhyArgs {
    /// Job IDs or ranges, such as `17 20-29`
    #[arg(required = true, value_name = "ID")]
    ids: Vec<IdRange>,
}

#[derive(Debug, clap::Args)]
pub struct EventsArgs {
    /// Resume after the event with this ID. Use 0.0 for the oldest retained event [default: only new events]
    #[arg(long, value_name = "ID")]
    from: Option<String>,
    /// Show only these kinds of events, such as posted, started, finished, removed or schedule_slot [default: all]
    #[arg(long, value_name = "KIND,...", value_delimiter = ',')]
    kind: Vec<String>,
    /// Exit after this many events [default: unlimited]
    #[arg(long, value_name = "N")]
    count: Option<u64>,
}

#[derive(Debug, clap::Args)]
pub struct WorkersArgs {
    /// Remove a worker that is permanently gone, and requeue its jobs. A live worker registers again
    #[arg(long, value_name = "ID", value_parser = units::parse_name)]
    forget: Option<String>,
    /// With --forget, requeue the jobs even if the worker was seen recently
    #[arg(long, requires = "forget")]
    force: bool,
}

/// Prints why a job is not running.
pub async fn why(context: &CliContext, args: WhyArgs) -> CliResult {
    let ids: Vec<u64> = args.ids.iter().flat_map(|ids| ids.iter()).collect();
    if let [id] = ids[..] {
        return why_one(context, id, "").await.map(|()| ExitKind::Ok);
    }
    let mut exit = ExitKind::Ok;
    for id in ids {
        if let Err(failure) = why_one(context, id, &format!("{id} ")).await {
            context.output.error(failure.body());
            exit = failure.exit();
        }
    }
    Ok(exit)
}

/// Prints the reasons for one job, with `name` as the prefix of each line.
async fn why_one(context: &CliContext, id: u64, name: &str) -> Result<(), CliError> {
    let answer: Decoded<WhyResponse> = context.read(&format!("/v1/jobs/{id}/why"), &[]).await?;
    if context.output.is_json() {
        return Ok(context.output.json(&answer.raw)?);
    }
    let mut due = match answer.ready_at {
        Some(at) => format!("; due {}", units::format_time(at)),
        None => String::new(),
    };
    // The due time belongs to the first reason, which is what the job waits for.
    let plain = |reason: &String| format!("{}: {reason}{}", answer.status, std::mem::take(&mut due));
    let lines: Vec<String> = match context.output.is_terminal() {
        true => {
            terminal_explanation(&answer, &status_label(context, &answer).await, context.output.render_context().now)
        }
        false => answer.why.iter().map(plain).collect(),
    };
    lines.iter().try_for_each(|line| context.output.line(&format!("{name}{line}")))?;
    // Use a note, because standard output must stay compatible with the first release.
    for blocker in job_json::buried_blockers(&answer.blocked_by) {
        context.output.note(&blockers::buried_blocker_message(id, blocker));
    }
    Ok(())
}

/// Returns the state as `raftq list` shows it. The response does not distinguish failed jobs from jobs on hold.
async fn status_label(context: &CliContext, answer: &WhyResponse) -> String {
    let fields = [("fields", "status,held_by".to_owned())];
    if answer.status == "buried"
        && let Ok(job) = context.read::<JobView>(&format!("/v1/jobs/{}", answer.id), &fields).await
        && job.status.as_ref() == Some(&answer.status)
    {
        return job_json::display_status(&job).to_owned();
    }
    job_json::status_name(&answer.status, "").to_owned()
}

/// Formats the reasons for a terminal. Piped output stays compatible with the first release.
fn terminal_explanation(answer: &WhyResponse, state: &str, now: u64) -> Vec<String> {
    let (reasons, due) = (answer.why.iter(), answer.ready_at);
    let start = due.map(|at| format!("starts at {}, {}", units::format_time(at), relative_time(at, now)));
    // The due time replaces the first reason, which is less specific.
    let others =
        reasons.skip(usize::from(due.is_some())).map(|reason| match reason.strip_prefix("its last attempt failed: ") {
            Some(how) => match (state, how.strip_suffix(" (exit_nonzero)")) {
                ("failed", code) => code.unwrap_or(how).to_owned(),
                (_, Some(code)) => format!("failed with {code}"),
                (_, None) => format!("failed: {how}"),
            },
            None => reason.replace("kick it to run it again: `raftq kick", "run it again: `raftq retry"),
        });
    start.into_iter().chain(others).map(|line| format!("{state}: {line}")).collect()
}

const WORKER_FIELDS: [&str; 7] = ["id", "kind", "host", "version", "slots", "last_seen_at", "held"];

pub async fn workers(context: &CliContext, args: WorkersArgs) -> CliResult {
    if let Some(id) = &args.forget {
        return evict_worker::evict_worker(context, id, args.force).await;
    }
    let answer: Decoded<WorkerListResponse> = context.read("/v1/workers", &[]).await?;
    context.output.listing(&WORKER_FIELDS, &answer.raw, "workers")?;
    for worker in &answer.workers {
        if let Some(trouble) = &worker.trouble {
            context.output.note(&format!("{} is in trouble: {trouble}", worker.id));
        }
    }
    Ok(ExitKind::Ok)
}

async fn with_timeout<T>(context: &CliContext, coming: impl Future<Output = T>) -> Result<T, CliError> {
    let Some(end) = context.wait_deadline() else { return Ok(coming.await) };
    tokio::time::timeout_at(end, coming).await.map_err(|_| CliError::TimedOut("no more events came in time".into()))
}

/// Prints each event's ID, kind and data as the event arrives.
pub async fn events(context: &CliContext, args: EventsArgs) -> CliResult {
    let mut events = context.client.events(args.from);
    let mut left = args.count.unwrap_or(u64::MAX);
    while left > 0 {
        let event = with_timeout(context, events.next()).await??;
        if !args.kind.is_empty() && !args.kind.contains(&event.kind) {
            continue;
        }
        left -= 1;
        if context.output.is_json() {
            let data: Value =
                serde_json::from_str(&big_numbers::escape_numbers(&event.data)).unwrap_or(Value::String(event.data));
            context.output.json(&json!({ "id": event.id, "event": event.kind, "data": data }))?;
        } else {
            context.output.rows(&[], &[vec![event.id, event.kind, event.data]])?;
        }
        context.output.check_stdout_open()?;
    }
    Ok(ExitKind::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_are_displayed_in_common_terms() {
        let told = |state: &str, why: &[&str], ready_at: Option<u64>| {
            let why = why.iter().map(ToString::to_string).collect();
            terminal_explanation(&WhyResponse { why, ready_at, ..WhyResponse::default() }, state, 1_000).join("\n")
        };
        let failed = [
            "its last attempt failed: exit code 3 (exit_nonzero)",
            "the last line of its standard error: no such table",
        ];
        assert_eq!(
            told("failed", &failed, None),
            "failed: exit code 3\nfailed: the last line of its standard error: no such table"
        );
        assert_eq!(told("failed", &["its last attempt failed: lost_contact"], None), "failed: lost_contact");
        let again = "it has ended; kick it to run it again: `raftq kick 17`";
        assert_eq!(told("failed", &[again], None), "failed: it has ended; run it again: `raftq retry 17`");
        // The job failed earlier and was retried.
        assert_eq!(told("aside", &failed[..1], None), "aside: failed with exit code 3");
        let later = told("delayed", &["its delay or back-off is not over"], Some(18_001_000));
        assert!(later.starts_with("delayed: starts at ") && later.ends_with(", in 5 h"), "{later}");
    }
}
