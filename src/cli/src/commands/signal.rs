//! `raftq signal`: sends a signal to a workflow.

use raftq_api::{
    Field, JobAnswer, JobId, JobState, MaybeKnown, SignalRequest, StepStatus, UniqueSignalRequest,
    UniqueSignalResponse,
    endpoints::{SendSignal, SignalByKey, SummarizeSteps},
    spec::exec_args::format_command_line,
};
use raftq_types::job::is_command;
use serde_json::value::{RawValue, to_raw_value};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::vocabulary::state_name,
    parse::{input, units},
    requests::decoded::Decoded,
};

#[derive(Debug, clap::Args)]
#[command(override_usage = "raftq signal [OPTIONS] <ID> <NAME> [VALUE]\n       \
                            raftq signal [OPTIONS] --unique <KEY> <NAME> [VALUE]")]
pub struct SignalArgs {
    /// Job ID. Omit it with --unique
    #[arg(value_name = "ID")]
    id: String,
    /// Name of the signal that the job waits for
    #[arg(value_name = "NAME", required_unless_present = "unique", allow_negative_numbers = true)]
    name: Option<String>,
    /// The signal's value as JSON, or @FILE to read the JSON from a file [default: null]
    #[arg(value_name = "VALUE", allow_negative_numbers = true)]
    value: Option<String>,
    /// Send this text as the value, instead of JSON
    #[arg(long, value_name = "TEXT", conflicts_with = "value", allow_hyphen_values = true)]
    text: Option<String>,
    /// The job accepts only the first signal with this key, so the command is safe to repeat [default: a random key]
    #[arg(long, value_name = "KEY", value_parser = units::parse_name)]
    key: Option<String>,
    /// Signal the unfinished job that has this unique key, instead of a job ID
    #[arg(long, value_name = "KEY", value_parser = units::parse_name, conflicts_with = "value")]
    unique: Option<String>,
    /// With --unique: the spec of a job to submit if no unfinished job has the key, as JSON or @FILE [default: fail]
    #[arg(long, value_name = "SPEC", requires = "unique")]
    or_submit: Option<String>,
}

pub async fn run(context: &CliContext, args: SignalArgs) -> CliResult {
    let SignalArgs { id, name, value, text, key, unique, or_submit } = args;
    let Some(unique) = unique else {
        let id = units::parse_job_id(&id).map_err(CliError::usage)?;
        return send_by_id(context, id, build_signal(&name.unwrap_or_default(), value, text, key)?).await;
    };
    let job = or_submit.as_deref().map(parse_spec).transpose().map_err(CliError::usage)?;
    // Without an ID, the name and the value are the first two words.
    let SignalRequest { name, value, key, .. } = build_signal(&id, name, text, key)?;
    send_by_key(context, &UniqueSignalRequest { unique: unique.into(), name, value, key, job }).await
}

fn build_signal(
    name: &str,
    value: Option<String>,
    text: Option<String>,
    key: Option<String>,
) -> Result<SignalRequest, CliError> {
    let name = units::parse_name(name).map_err(CliError::usage)?;
    let value = match (value, text) {
        (Some(_), Some(_)) => return Err(CliError::usage("expected a value or --text, not both")),
        (None, Some(text)) => Some(to_raw_value(&text).expect("text is valid JSON")),
        (value, None) => value.as_deref().map(parse_value).transpose().map_err(CliError::usage)?,
    };
    let key = key.unwrap_or_else(|| format!("{:032x}", rand::random::<u128>()));
    Ok(SignalRequest { name: name.into(), value, key: Some(key.into()), ..SignalRequest::default() })
}

async fn send_by_key(context: &CliContext, request: &UniqueSignalRequest) -> CliResult {
    let response: Decoded<UniqueSignalResponse> = context.request(SignalByKey).body(request).send_as().await?;

    let id = response.id;
    let name = &request.name;
    if context.output.is_json() {
        context.output.json(&response.raw)?;
    } else if context.output.is_terminal() {
        let message = if response.created {
            format!("Submitted job {id}, and sent it signal {name}.")
        } else if response.changed {
            describe_delivery(name, id.0, response.state.as_ref())
        } else {
            format!("Job {id} has already received a signal with this key.")
        };
        context.output.line(&message)?;
    } else {
        context.output.line(&id.to_string())?;
    }

    warn_if_stopped(context, id.0, response.state.as_ref());
    Ok(ExitKind::Ok)
}

async fn send_by_id(context: &CliContext, id: u64, request: SignalRequest) -> CliResult {
    check_not_a_command(context, id).await?;
    let name = &request.name;
    let key = request.key.as_deref().unwrap_or_default();
    let response: Decoded<JobAnswer> = context.request(SendSignal(JobId(id))).body(&request).send_as().await?;

    // If the job has a successor, that job receives the signal.
    let id = response.job.id.0;
    if context.output.is_json() {
        context.output.json(&response.raw)?;
    } else if context.output.is_terminal() {
        let message = if response.changed {
            describe_delivery(name, id, response.state.as_ref())
        } else {
            format!("Job {id} has already received a signal with the key {key}.")
        };
        context.output.line(&message)?;
    } else {
        let unchanged = if response.changed { "" } else { " (unchanged)" };
        let state = response.state.as_ref().or(response.job.state.as_ref()).and_then(MaybeKnown::known);
        let state = state_name(state);
        context.output.rows(&[], &[vec![id.to_string(), format!("{state}{unchanged}")]])?;
    }

    warn_if_stopped(context, id, response.state.as_ref());
    if response.changed {
        warn_if_unexpected(context, id, name).await;
    }
    Ok(ExitKind::Ok)
}

/// Rejects `raftq signal 17 TERM`, which would be stored and never read. The signal itself reports an unreadable job.
async fn check_not_a_command(context: &CliContext, id: u64) -> Result<(), CliError> {
    let Ok(job) = context.read_job(id, &[Field::Status, Field::Ops]).await else { return Ok(()) };
    if job.status.is_final() || !job.ops.iter().all(|op| is_command(&op.kind)) {
        return Ok(());
    }
    Err(CliError::usage(format!(
        "job {id} runs a command, which cannot receive this signal; to stop it, use `raftq cancel --kill {id}`"
    )))
}

fn describe_delivery(name: &str, id: u64, state: Option<&MaybeKnown<JobState>>) -> String {
    match state.and_then(MaybeKnown::known) {
        Some(state) => format!("Sent signal {name} to job {id} ({}).", state.label()),
        None => format!("Sent signal {name} to job {id}."),
    }
}

/// Warns if the signal stays unread until an operator intervenes.
fn warn_if_stopped(context: &CliContext, id: u64, state: Option<&MaybeKnown<JobState>>) {
    let problem = match state.and_then(MaybeKnown::known) {
        Some(JobState::Failed) => "has failed, and reads no signal until it is retried",
        Some(JobState::OnHold) => "is on hold, and reads no signal until it runs again",
        _ => return,
    };
    context.output.note(&format!("job {id} {problem}; see `raftq why {id}`"));
}

fn parse_spec(spec: &str) -> Result<Box<RawValue>, String> {
    let json = spec.strip_prefix('@').map_or_else(|| Ok(spec.to_owned()), input::read_text)?;
    serde_json::from_str(&json).map_err(|error| format!("invalid JSON for --or-submit: {error}"))
}

/// Text is not accepted in place of JSON, because `no` or a misspelled `false` would arrive as a truthy string.
fn parse_value(value: &str) -> Result<Box<RawValue>, String> {
    if let Some(path) = value.strip_prefix('@') {
        let json = input::read_text(path)?;
        return serde_json::from_str(&json).map_err(|error| format!("invalid JSON in {path}: {error}"));
    }
    serde_json::from_str(value).map_err(|error| {
        if value.trim_start().starts_with(['{', '[', '"']) {
            format!("invalid JSON value '{value}': {error}")
        } else {
            format!(
                "invalid value '{value}': expected JSON, such as true or 3; to send text, use --text {}",
                format_command_line([value])
            )
        }
    })
}

/// Warns if the signal is probably a mistake, because the job stores any signal. Ignores read errors, because the signal
/// has been sent.
async fn warn_if_unexpected(context: &CliContext, id: u64, name: &str) {
    let Ok(workflow) = context.request(SummarizeSteps(JobId(id))).send().await else { return };
    let is_known = workflow.steps.iter().any(|step| step.signal.as_deref() == Some(name));

    let open = workflow.steps.iter().filter(|step| step.status == StepStatus::Waiting);
    let awaited = open.filter_map(|step| step.signal.as_deref()).collect::<Vec<_>>().join(" or ");
    if !is_known && !awaited.is_empty() {
        context.output.note(&format!("job {id} is waiting for signal {awaited}, and stores this signal for later"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_value_accepts_only_json_and_suggests_text() {
        assert_eq!(parse_value(" 12345678901234567890123 ").unwrap().get(), "12345678901234567890123");
        assert!(parse_value("not yet").unwrap_err().ends_with("use --text 'not yet'"));
        assert!(parse_value("{a: 1}").unwrap_err().starts_with("invalid JSON value '{a: 1}': key must be a string"));
    }
}
