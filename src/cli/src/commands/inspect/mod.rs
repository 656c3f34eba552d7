//! Read-only commands: `why`, `events` and `workers`.

mod devices;
mod evict_worker;
mod why;
mod workers;

use raftq_api::{JobState, json::big_numbers};
use serde_json::{Value, json};

pub use self::{
    evict_worker::evict_worker,
    why::{WhyArgs, why},
    workers::{WorkersArgs, workers},
};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::humanize,
};

/// The events that the API names after a status, and that the CLI names after the job's state.
const STATUS_KINDS: [&str; 4] = ["queued", "delayed", "blocked", "buried"];

#[derive(Debug, clap::Args)]
pub struct EventsArgs {
    /// Resume after the event with this ID. Use 0.0 for the oldest retained event [default: only new events]
    #[arg(long, value_name = "ID")]
    from: Option<String>,
    /// Show only these kinds of events, such as posted, started, finished, failed or removed [default: all]
    #[arg(long, value_name = "KIND,...", value_delimiter = ',')]
    kind: Vec<String>,
    /// Exit after this many events [default: unlimited]
    #[arg(long, value_name = "N")]
    count: Option<u64>,
}

async fn with_timeout<T>(context: &CliContext, next_event: impl Future<Output = T>) -> Result<T, CliError> {
    let Some(end) = context.wait_deadline() else { return Ok(next_event.await) };
    tokio::time::timeout_at(end, next_event)
        .await
        .map_err(|_| CliError::TimedOut("timed out waiting for events".into()))
}

/// Prints each event's ID, kind and data as the event arrives.
pub async fn events(context: &CliContext, args: EventsArgs) -> CliResult {
    let mut events = context.client.events(args.from);
    let mut left = args.count.unwrap_or(u64::MAX);
    while left > 0 {
        let event = with_timeout(context, events.next()).await??;
        let state = entered_state(&event.kind, &event.data).map(JobState::name);
        if !args.kind.is_empty() && !args.kind.iter().any(|kind| *kind == event.kind || Some(&**kind) == state) {
            continue;
        }
        left -= 1;
        let kind = state.filter(|_| STATUS_KINDS.contains(&&*event.kind)).unwrap_or(&event.kind).to_owned();

        if context.output.is_json() {
            let data: Value =
                serde_json::from_str(&big_numbers::escape_numbers(&event.data)).unwrap_or(Value::String(event.data));
            context.output.json(&json!({ "id": event.id, "event": event.kind, "data": data }))?;
        } else if context.output.is_terminal() {
            context.output.line(&format!("{}  {kind}  {}", event.id, describe_event(&event.data)))?;
        } else {
            context.output.rows(&[], &[vec![event.id, kind, event.data]])?;
        }
        context.output.check_stdout_open()?;
    }
    Ok(ExitKind::Ok)
}

/// Returns the state that a job has entered with this event.
fn entered_state(kind: &str, data: &str) -> Option<JobState> {
    if !STATUS_KINDS.contains(&kind) && !matches!(kind, "started" | "finished") {
        return None;
    }
    JobState::parse(serde_json::from_str::<Value>(data).ok()?["state"].as_str()?)
}

/// Formats an event's data as `ID: 17, State: succeeded`.
fn describe_event(data: &str) -> String {
    let Ok(Value::Object(fields)) = serde_json::from_str(&big_numbers::escape_numbers(data)) else {
        return data.to_owned();
    };
    let describe = |(name, value): (&String, &Value)| {
        let state = value.as_str().and_then(JobState::parse).filter(|_| name == "state");
        let text = state.map_or_else(|| humanize::value(name, value), |state| state.label().to_owned());
        format!("{}: {text}", humanize::label(name))
    };
    let is_shown = |(name, value): &(&String, &Value)| {
        !(value.is_null() || matches!(name.as_str(), "status" | "was") && fields.contains_key("state"))
    };
    fields.iter().filter(is_shown).map(describe).collect::<Vec<_>>().join(", ")
}
