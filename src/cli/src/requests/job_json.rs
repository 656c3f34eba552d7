//! A job as the API returns it, with the fields that commands use.
//!
//! The job is kept as JSON, because a newer node may send fields that this client does not know, and `--json` prints
//! all of them.

use raftq_api::{PRECEDING_OP, last_line, spec::exec_args::output_files};
use serde_json::Value;

#[derive(Clone, Debug)]
pub struct JobJson(pub Value);

impl JobJson {
    pub fn id(&self) -> u64 {
        self.0["id"].as_u64().unwrap_or(0)
    }

    pub fn status(&self) -> &str {
        self.0["status"].as_str().unwrap_or("unknown")
    }

    pub fn version(&self) -> u64 {
        self.0["version"].as_u64().unwrap_or(0)
    }

    /// Returns whether the job has finished as success, error or canceled.
    pub fn is_final(&self) -> bool {
        matches!(self.status(), "success" | "error" | "canceled")
    }

    /// Returns whether the job is final or buried.
    pub fn is_settled(&self) -> bool {
        self.is_final() || self.status() == "buried"
    }

    pub fn succeeded(&self) -> bool {
        self.status() == "success"
    }

    pub fn ops(&self) -> &[Value] {
        self.0["ops"].as_array().map_or(&[], Vec::as_slice)
    }

    pub fn last_attempt(&self) -> Option<&Value> {
        last_attempt(&self.0)
    }

    /// Returns the command's exit code, or `None` if the command did not exit normally.
    pub fn exit_code(&self) -> Option<i64> {
        self.last_attempt().and_then(|attempt| attempt["exit_code"].as_i64())
    }

    /// Returns the failure reason, such as `exit_nonzero` or `canceled`.
    pub fn fail_reason(&self) -> Option<&str> {
        self.last_attempt().and_then(|attempt| attempt["fail_reason"].as_str())
    }

    /// Returns the signal that terminated the command, if known.
    pub fn signal(&self) -> Option<u8> {
        let attempt = self.last_attempt().filter(|attempt| attempt["exit_code"].is_null())?;
        let told = attempt["error"].as_str().and_then(parse_signal);
        // If the command exceeded its memory limit, the text may omit the signal, which is always SIGKILL.
        told.or_else(|| (attempt["fail_reason"] == "ram").then_some(SIGKILL))
    }

    /// Returns the worker's description of the last failure: why the command did not start, or why its result is
    /// invalid. Returns `None` if the text only reports the signal, which [`Self::signal`] returns.
    pub fn error(&self) -> Option<&str> {
        let attempt = self.last_attempt().filter(|attempt| !attempt["fail_reason"].is_null())?;
        last_line(attempt["error"].as_str()?).filter(|error| parse_signal(error).is_none())
    }

    /// Describes the location of the command's output if the output is redirected to files.
    pub fn output_files(&self) -> Option<String> {
        let has_begun = |op: &&Value| op["worker"].is_string() || attempts(op).iter().any(is_own);
        let op = self.ops().iter().rev().find(has_begun)?;
        let files = output_files(&op["args"], self.id());
        let written = |(field, file): &(&str, String)| format!("{} to {file}", field.trim_end_matches("_file"));
        let written = files.iter().map(written).collect::<Vec<_>>().join(" and ");
        let place = if op["worker"].is_string() { op } else { attempts(op).last()? };
        let host = place["host"].as_str().or_else(|| place["worker"].as_str()).unwrap_or("its machine");
        (!written.is_empty()).then(|| format!("job {} writes {written}, on {host}", self.id()))
    }

    /// Why the job is not running.
    pub fn wait_reason(&self) -> Vec<&str> {
        let reasons = self.0["held_by"].as_array().map_or(&[][..], Vec::as_slice);
        reasons.iter().filter_map(Value::as_str).collect()
    }

    /// Returns the job's dependencies that are buried and need a kick.
    pub fn blocked_by_buried(&self) -> Vec<u64> {
        let blockers = self.0["blocked_by"].as_array().map_or(&[][..], Vec::as_slice);
        let buried = blockers.iter().filter(|blocker| blocker["status"] == "buried");
        buried.filter_map(|blocker| blocker["id"].as_u64()).collect()
    }
}

/// The wait reason of a job that the policy buried.
pub const UNSERVED: &str = "buried until a worker has what it needs";

/// Returns the user-facing status. A buried job has failed, is on hold, or is waiting for a larger worker.
pub fn display_status(job: &Value) -> &str {
    let reason = job["held_by"][0].as_str().unwrap_or_default();
    match job["status"].as_str().unwrap_or_default() {
        "buried" if reason == UNSERVED || reason.starts_with("put aside") => "aside",
        "buried" | "error" => "failed",
        status => status,
    }
}

const SIGKILL: u8 = 9;

/// Parses the signal from an attempt's text (`ended by signal 9`), because the API has no separate field.
fn parse_signal(text: &str) -> Option<u8> {
    let (_, number) = text.split_once("ended by signal ")?;
    number.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

/// Returns the retained attempts of an op, oldest first.
pub fn attempts(op: &Value) -> &[Value] {
    op["history"].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the last attempt that actually ran. Ops after a failed op only copy its failure.
pub fn last_attempt(job: &Value) -> Option<&Value> {
    job["ops"].as_array()?.iter().rev().find_map(|op| attempts(op).iter().rev().find(|attempt| is_own(attempt)))
}

fn is_own(attempt: &Value) -> bool {
    attempt["fail_reason"] != PRECEDING_OP
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn files_of_the_command_that_ran_last_are_named() {
        let op =
            |file: &str, history: Value| json!({ "args": { "cwd": "/srv", "stderr_file": file }, "history": history });
        let ran = json!([{ "fail_reason": "exit_nonzero", "host": "n1" }]);
        let ops =
            json!([op("first", json!([])), op("e-%j", ran), op("last", json!([{ "fail_reason": PRECEDING_OP }]))]);
        let files = JobJson(json!({ "id": 17, "ops": ops })).output_files();
        assert_eq!(files.as_deref(), Some("job 17 writes stderr to /srv/e-17, on n1"));
        let none = json!([{ "args": { "argv": ["ls"] }, "history": [{ "host": "n1" }] }]);
        assert_eq!(JobJson(json!({ "id": 17, "ops": none })).output_files(), None);
    }
}
