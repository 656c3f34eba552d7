//! Builds the calls that a lease holder (the pool or a remote worker) makes for its runs: touches while a command runs,
//! and a finish after it exits. Also builds a command's input from earlier ops and attempts.

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use raftq_types::{
    command::{self, AttemptFacts, LeaseAction, ReleaseCause},
    job::Json,
    limits,
};
use serde_json::value::RawValue;

use crate::{
    protocol::{
        CapturedOutput,
        capture::{EXCERPT_BYTES, source_byte_count},
        failure_reason::FailureReason,
    },
    runner::{
        report::{AttemptOutcome, AttemptReport},
        task_state::{Progress, TaskUpdates},
    },
};

/// The type of log entries for lines that a command itself sends to the job's log.
pub const LOG_MESSAGE: &str = "message";

/// Lines for the job's log: the type and the text of each.
pub type LogLines = Vec<(Box<str>, Box<str>)>;

/// A touch with all that the command has sent since the last one.
pub fn touch(updates: TaskUpdates, log_seq: u64) -> LeaseAction {
    let checkpoint = updates.checkpoint.as_deref().map(checkpoint_to_json);
    let progress = updates.progress.as_ref().map(progress_to_json);
    LeaseAction::Touch { log: log_lines(updates), log_seq: Some(log_seq), progress, checkpoint }
}

/// Confirms that the holder is awake and runs the granted job.
pub fn start(host: &str, pid: u32) -> LeaseAction {
    LeaseAction::Start { host: Some(host.into()), pid: Some(pid) }
}

/// Releases a job without a cause. The queue treats a reserved job as unstarted, and any other job as interrupted.
pub fn release() -> LeaseAction {
    LeaseAction::Release { delay_ms: 0, reason: Some(FailureReason::Interrupted.as_str().into()) }
}

/// Releases a job of which no code has run. This uses no attempt, and cannot fail a job that must not run twice.
pub fn release_unstarted(reason: &str) -> LeaseAction {
    LeaseAction::ReleaseWithCause { cause: ReleaseCause::Unstarted, delay_ms: 0, reason: Some(reason.into()) }
}

/// The call that reports the outcome of an attempt to the queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinishCall {
    pub action: LeaseAction,
    /// Specs of jobs that a successful command left (`AttemptReport::jobs`), as the command wrote them.
    pub children: Vec<String>,
}

/// Builds the call that reports an attempt's outcome, with the log lines that no touch has carried yet. **Every finish
/// of raftq's own runners is built here.**
pub fn finish(report: &AttemptReport, remaining_updates: TaskUpdates, log_seq: u64) -> FinishCall {
    let finish_report = Box::new(command::FinishReport {
        exit_code: report.exit_code,
        error: report.error.as_deref().map(|error| limits::truncate_text(error, limits::TEXT_BYTES_MAX).into()),
        stdout: output_text(&report.stdout),
        stderr: output_text(&report.stderr),
        wall_ms: Some(report.wall_ms),
        cpu_ms: Some(report.cpu_ms),
        peak_ram_mb: Some(report.peak_ram_mb),
        shell: report.shell.as_deref().map(|shell| limits::truncate_text(shell, limits::NAME_BYTES_MAX).into()),
        log: log_lines(remaining_updates),
        log_seq: Some(log_seq),
        facts: failure_facts(report),
        summary: None,
    });

    let action = match report.outcome {
        AttemptOutcome::Success => LeaseAction::Success {
            result: report.result.as_deref().map(|text| Json(text.into())),
            jobs: Vec::new(),
            atomic_children: false,
            report: finish_report,
        },
        AttemptOutcome::Failure(FailureReason::Interrupted | FailureReason::Killed) if !report.started => {
            release_unstarted(report.error.as_deref().unwrap_or("stopped before it started"))
        }
        AttemptOutcome::Failure(reason) => failure(reason, finish_report),
    };
    FinishCall { action, children: report.jobs.clone() }
}

/// A success has no facts, which keeps its log entry small.
fn failure_facts(report: &AttemptReport) -> AttemptFacts {
    match report.outcome {
        AttemptOutcome::Success => AttemptFacts::default(),
        AttemptOutcome::Failure(_) => AttemptFacts {
            process_started: Some(report.process_started),
            signal: report.signal,
            disk_full: report.disk_full,
            ..AttemptFacts::default()
        },
    }
}

/// A failed attempt. The queue treats the reason `interrupted` as a release.
fn failure(reason: FailureReason, report: Box<command::FinishReport>) -> LeaseAction {
    // Some commands exit with 128 for any error.
    let retryable =
        Some(reason.is_retryable() || (reason == FailureReason::InvalidExit && report.exit_code == Some(128)));
    LeaseAction::Failure { fail_reason: reason.as_str().into(), retryable, delay_ms: None, report }
}

/// Returns the text of an output, or `None` if it is empty. If only the tail was kept, a marker shows how many bytes
/// precede it.
fn output_text(output: &CapturedOutput) -> Option<Box<str>> {
    let CapturedOutput { text, total } = output;
    let omitted = total.saturating_sub(EXCERPT_BYTES as u64);
    let marked = (omitted > 0 && source_byte_count(text) == EXCERPT_BYTES)
        .then(|| format!("... omitting {omitted} bytes ...\n{text}"));
    let text = marked.as_ref().unwrap_or(text);
    (!text.is_empty()).then(|| limits::truncate_text(text, limits::OUTPUT_BYTES_MAX).into())
}

fn log_lines(updates: TaskUpdates) -> LogLines {
    let dropped = (updates.dropped > 0).then(|| format!("... {} lines dropped ...", updates.dropped));
    let texts = dropped.into_iter().chain(updates.log);
    texts.map(|text| (LOG_MESSAGE.into(), limits::truncate_text(&text, limits::LOG_LINE_BYTES_MAX).into())).collect()
}

/// The results of the earlier ops, as the command reads them: a JSON array in the order of the ops, with `null` for an
/// op without a result. `None` if there are no earlier ops.
pub fn encode_earlier_results(results: &[Option<Box<RawValue>>]) -> Option<String> {
    if results.is_empty() {
        return None;
    }
    Some(serde_json::to_string(results).expect("an array of valid JSON is valid JSON"))
}

/// Cuts the text so that the whole JSON stays within the limit.
fn progress_to_json(progress: &Progress) -> Json {
    const JSON_OVERHEAD_BYTES: usize = 64;
    let text = json_string_prefix(&progress.text, limits::TEXT_BYTES_MAX - JSON_OVERHEAD_BYTES);
    Json(serde_json::json!({"fraction": progress.fraction, "text": text}).to_string().into())
}

/// The longest prefix of the text that takes at most `max` bytes within a JSON string.
fn json_string_prefix(text: &str, max: usize) -> &str {
    let mut bytes = 0;
    let end = text.char_indices().find(|(_, char)| {
        bytes += match char {
            '"' | '\\' => 2,
            // The longest form. Some of these characters have a shorter one.
            '\0'..='\x1f' => 6,
            _ => char.len_utf8(),
        };
        bytes > max
    });
    &text[..end.map_or(text.len(), |(at, _)| at)]
}

/// Encodes a checkpoint, which is bytes to a command and JSON to the queue. Text becomes a string, and binary data
/// becomes `{"base64": ...}`. Text also uses base64 if the JSON string would be too long, because each newline and
/// quotation mark takes two bytes there.
fn checkpoint_to_json(bytes: &[u8]) -> Json {
    let text = std::str::from_utf8(bytes).ok().map(|text| serde_json::Value::from(text).to_string());
    let short = text.filter(|json| json.len() <= limits::CHECKPOINT_BYTES_MAX);
    Json(short.unwrap_or_else(|| serde_json::json!({ "base64": BASE64.encode(bytes) }).to_string()).into())
}

/// Decodes a checkpoint. Other JSON, which a remote worker may have stored, stays JSON text.
pub fn checkpoint_to_bytes(json: &str) -> Vec<u8> {
    match serde_json::from_str(json) {
        Ok(serde_json::Value::String(text)) => text.into_bytes(),
        Ok(serde_json::Value::Object(object)) => object
            .get("base64")
            .and_then(serde_json::Value::as_str)
            .and_then(|text| BASE64.decode(text).ok())
            .unwrap_or_else(|| json.as_bytes().to_vec()),
        Ok(_) | Err(_) => json.as_bytes().to_vec(),
    }
}

#[cfg(test)]
mod tests {

    use raftq_types::feature_level::FeatureLevel;

    use super::*;
    use crate::protocol::CapturedOutput;

    #[test]
    fn checkpoint_round_trips_through_json() {
        for bytes in [&b"step 3\n"[..], b"", b"\xff\x00\xfe", br#"{"base64": 3}"#] {
            assert_eq!(checkpoint_to_bytes(&checkpoint_to_json(bytes).0), bytes);
        }
        assert_eq!(checkpoint_to_bytes("[1,2]"), b"[1,2]");
    }

    #[test]
    fn command_data_stays_within_queue_limits() {
        for chunk in ["x", "\u{e9}", "\u{fffd}", "\0", "\u{1b}[1m\"", "\\"] {
            let long = chunk.repeat(5_000);
            let updates = TaskUpdates {
                log: vec![long.clone()],
                dropped: 0,
                progress: Some(Progress { fraction: 1.0 / 3.0, text: long.clone() }),
                checkpoint: Some(chunk.repeat(limits::CHECKPOINT_BYTES_MAX / chunk.len()).into()),
            };
            let touch = touch(updates, 1);
            assert_eq!(touch.check(), Ok(()), "{chunk:?}");
            assert_eq!(touch.check_checkpoint(FeatureLevel(15)), Ok(()), "{chunk:?}");

            let output = CapturedOutput { text: chunk.repeat(100_000), total: 0 };
            let failure = AttemptReport {
                stdout: output.clone(),
                stderr: output,
                ..AttemptReport::failure(FailureReason::NotFound, &*long)
            };
            let remaining_updates = TaskUpdates { log: vec![long.clone()], ..TaskUpdates::default() };
            assert_eq!(finish(&failure, remaining_updates, 2).action.check(), Ok(()), "{chunk:?}");
        }
    }

    #[test]
    fn results_have_one_element_per_op() {
        let json = |text: &str| Some(RawValue::from_string(text.into()).unwrap());
        assert_eq!(encode_earlier_results(&[]), None);
        assert_eq!(
            encode_earlier_results(&[json("7"), None, json(r#"{"a": 1}"#)]).as_deref(),
            Some(r#"[7,null,{"a": 1}]"#)
        );
    }

    #[test]
    fn touch_includes_lines_dropped_count_and_progress() {
        let updates = TaskUpdates {
            log: vec!["b".into()],
            dropped: 2,
            progress: Some(Progress { fraction: 0.5, text: "half".into() }),
            checkpoint: None,
        };
        let LeaseAction::Touch { log, log_seq, progress, .. } = touch(updates, 7) else { panic!("a touch") };
        let texts: Vec<_> = log.iter().map(|(_, text)| &**text).collect();
        assert_eq!(texts, vec!["... 2 lines dropped ...", "b"]);
        assert_eq!(log_seq, Some(7));
        assert_eq!(&*progress.unwrap().0, r#"{"fraction":0.5,"text":"half"}"#);
    }
}
