//! Stands in for the output of an application job, which runs inside a worker and has no streams of its own.

use raftq_api::{
    AttemptRecord, JobId, LogDoc, OpRecord,
    endpoints::{LogQuery, ShowLog},
};
use raftq_types::job::is_command;

use super::OutputFilter;
use crate::{
    context::CliContext, error::CliError, output::format::sanitize, parse::units, requests::job_json::JobJson,
};

/// Returns the job's log lines, followed by the error of the selected attempt. Returns `None` for a command. Requires
/// the field `ops`.
pub async fn read(context: &CliContext, job: &JobJson, selection: &OutputFilter) -> Result<Option<String>, CliError> {
    let is_selected = |op: &&OpRecord| selection.op.map_or(op.attempts > 0, |index| index == u64::from(op.index));
    let Some(op) = job.ops.iter().rfind(is_selected).filter(|op| !is_command(&op.kind)) else { return Ok(None) };
    let attempt = match selection.attempt {
        Some(number) => op.history.iter().rfind(|attempt| u64::from(attempt.attempt) == number),
        None if selection.lease.is_some() => {
            op.history.iter().find(|attempt| attempt.lease.map(|lease| lease.0) == selection.lease)
        }
        None => op.history.last().filter(|_| op.worker.is_none()),
    };

    let is_wanted = |line: &&LogDoc| {
        (selection.op.is_none() || line.op == op.index)
            && (selection.attempt.or(selection.lease).is_none()
                || attempt.is_some_and(|attempt| was_logged_by(line, attempt)))
    };
    let lines = read_log(context, job.id()).await?;
    let lines = lines.iter().filter(is_wanted).map(|line| format!("{}  {}", units::format_time(line.at.0), line.text));
    let error = attempt.and_then(|attempt| attempt.error.clone());
    Ok(Some(lines.chain(error).map(|text| sanitize(text.trim_end()) + "\n").collect()))
}

/// A log line records its op and its time, but not its attempt.
fn was_logged_by(line: &LogDoc, attempt: &AttemptRecord) -> bool {
    (attempt.started_at.unwrap_or(0)..=attempt.ended_at.unwrap_or(u64::MAX)).contains(&line.at.0)
}

async fn read_log(context: &CliContext, id: u64) -> Result<Vec<LogDoc>, CliError> {
    let context = context.between_polls();
    let mut lines = Vec::<LogDoc>::new();
    loop {
        let query = LogQuery { after: lines.last().map_or(0, |line| line.serial), limit: None };
        let page = context.request(ShowLog(JobId(id))).query(&query).send().await?;
        let is_last = page.log.last().is_none_or(|line| line.serial >= page.log_serial);
        lines.extend(page.log);
        if is_last {
            return Ok(lines);
        }
    }
}
