//! A job as the API returns it, with the facts that commands derive from its fields.

use raftq_api::{
    AttemptRecord, BlockerRecord, JobRecord, JobState, JobStatus, OpRecord, WaitCause, last_line,
    spec::exec_args::output_files,
};

use super::{decoded::Decoded, states};
use crate::output::waits;

const SIGKILL: i32 = 9;

/// A job's typed fields, together with the JSON that `--json` and `--fields` print.
pub type JobJson = Decoded<JobRecord>;

impl JobJson {
    pub fn id(&self) -> u64 {
        self.typed.id.0
    }

    /// Requires the field `state`.
    pub fn state(&self) -> Option<JobState> {
        states::of_job(self)
    }

    /// Returns the job that does this job's work by now, if it has continued.
    pub fn continuation(&self) -> Option<raftq_api::JobId> {
        self.latest_continuation.or(self.continued_as)
    }

    /// Returns an op's history with the number of each run. A stored attempt can lack its number.
    pub fn runs<'a>(&'a self, op: &'a OpRecord) -> impl Iterator<Item = (u32, &'a AttemptRecord)> {
        op.history.iter().scan(0, |number, record| {
            *number = record.run.unwrap_or(*number + 1);
            Some((*number, record))
        })
    }

    pub fn succeeded(&self) -> bool {
        self.status == JobStatus::Success
    }

    /// Returns the command's exit code, or `None` if the command did not exit normally.
    pub fn exit_code(&self) -> Option<i32> {
        self.last_attempt().and_then(|attempt| attempt.exit_code).or(self.typed.exit_code)
    }

    /// Returns the failure reason, such as `exit_nonzero` or `canceled`.
    pub fn fail_reason(&self) -> Option<&str> {
        self.last_attempt().and_then(|attempt| attempt.fail_reason.as_deref())
    }

    /// Returns the signal that terminated the command, if known.
    pub fn signal(&self) -> Option<u8> {
        let attempt = self.last_attempt().filter(|attempt| attempt.exit_code.is_none())?;
        // A stored attempt can lack the signal of a command that was killed for using too much memory.
        let killed = (attempt.fail_reason.as_deref() == Some("ram")).then_some(SIGKILL);
        u8::try_from(attempt.signal.or(killed)?).ok()
    }

    /// Returns the worker's description of the last failure: why the command did not start, or why its result is
    /// invalid. Returns `None` if the text only reports the signal, which [`Self::signal`] returns.
    pub fn error(&self) -> Option<&str> {
        let attempt = self.last_attempt().filter(|attempt| attempt.fail_reason.is_some())?;
        last_line(attempt.error.as_deref()?).filter(|error| !is_signal_report(error))
    }

    /// Describes the location of the command's output if the output is redirected to files.
    pub fn output_files(&self) -> Option<String> {
        let has_begun = |op: &&OpRecord| op.worker.is_some() || op.history.iter().any(AttemptRecord::has_run);
        let op = self.ops.iter().rfind(has_begun)?;
        let files = output_files(&op.args.to_value(), self.id());
        let written = |(field, file): &(&str, String)| format!("{} to {file}", field.trim_end_matches("_file"));
        let written = files.iter().map(written).collect::<Vec<_>>().join(" and ");
        let (host, worker) = match op.worker {
            Some(_) => (&op.host, &op.worker),
            None => op.history.last().map(|attempt| (&attempt.host, &attempt.worker))?,
        };
        let host = host.as_deref().or(worker.as_deref()).unwrap_or("its machine");
        (!written.is_empty()).then(|| format!("job {} writes {written}, on {host}", self.id()))
    }

    /// Describes why the job is not running, for people. Requires the field `wait_reasons`.
    pub fn wait_messages(&self) -> Vec<&str> {
        self.wait_reasons.iter().map(|reason| reason.message.as_str()).collect()
    }

    /// Like [`Self::wait_messages`], with the deadlines of steps.
    pub fn timed_wait_messages(&self, format_time: impl Fn(u64) -> String) -> Vec<String> {
        self.wait_reasons.iter().map(|reason| waits::describe(reason, &format_time)).collect()
    }

    /// Returns the groups that the job waits for. Requires the field `wait_reasons`.
    pub fn awaited_groups(&self) -> Vec<&str> {
        let groups = self.wait_reasons.iter().filter_map(|reason| match &reason.cause {
            WaitCause::Group { group } => Some(group.as_str()),
            _ => None,
        });
        groups.collect()
    }

    /// Sets the number of similar jobs that this job represents.
    pub fn set_similar(&mut self, count: Option<u64>) {
        self.raw["similar"] = count.into();
        self.typed.similar = count;
    }
}

/// Returns the IDs of the dependencies that are suspended and need a requeue.
pub fn suspended_blockers(blockers: &[BlockerRecord]) -> impl Iterator<Item = u64> {
    let is_suspended = |blocker: &&BlockerRecord| blocker.status == Some(JobStatus::Buried);
    blockers.iter().filter(is_suspended).map(|blocker| blocker.id.0)
}

/// Returns whether an attempt's error text only repeats the signal.
pub fn is_signal_report(text: &str) -> bool {
    text.contains("ended by signal ")
}

#[cfg(test)]
mod tests {
    use raftq_api::PRECEDING_OP;
    use serde_json::{Value, json};

    use super::*;
    use crate::requests::decoded::sample;

    #[test]
    fn output_files_come_from_last_executed_command() {
        let op =
            |file: &str, history: Value| json!({ "args": { "cwd": "/srv", "stderr_file": file }, "history": history });
        let ran = json!([{ "fail_reason": "exit_nonzero", "host": "n1" }]);
        let ops =
            json!([op("first", json!([])), op("e-%j", ran), op("last", json!([{ "fail_reason": PRECEDING_OP }]))]);
        let files = sample::<JobRecord>(json!({ "id": 17, "ops": ops })).output_files();
        assert_eq!(files.as_deref(), Some("job 17 writes stderr to /srv/e-17, on n1"));
        let none = json!([{ "args": { "argv": ["ls"] }, "history": [{ "host": "n1" }] }]);
        assert_eq!(sample::<JobRecord>(json!({ "id": 17, "ops": none })).output_files(), None);
    }
}
