//! Limits how much one request about leases carries.

use raftq_types::{
    command::{FinishReport, LeaseAction},
    job::Json,
};

use super::LeaseCall;

/// One log entry holds the whole request, and must reach the other nodes within a heartbeat or two.
const REQUEST_BYTES_MAX: usize = 1 << 20;
pub const REQUEST_CALLS_MAX: usize = 1_000;
/// The estimated size of a call, excluding its strings.
const CALL_BYTES: usize = 200;

/// Returns how many of the first calls fit into one request of at most `calls_max` calls. The first call always fits.
pub fn count_fitting_calls(calls: &[LeaseCall], calls_max: usize) -> usize {
    let mut bytes = 0;
    let fit = calls.iter().take(calls_max).take_while(|call| {
        bytes += estimated_bytes(call);
        bytes <= REQUEST_BYTES_MAX
    });
    fit.count().max(1).min(calls.len())
}

/// About how many bytes a call takes in the log.
fn estimated_bytes(call: &LeaseCall) -> usize {
    let text = |text: &Option<Box<str>>| text.as_ref().map_or(0, |text| text.len());
    let json = |json: &Option<Json>| json.as_ref().map_or(0, |json| json.0.len());
    let lines = |log: &[(Box<str>, Box<str>)]| log.iter().map(|(kind, text)| kind.len() + text.len()).sum::<usize>();
    let report =
        |report: &FinishReport| text(&report.error) + text(&report.stdout) + text(&report.stderr) + lines(&report.log);

    let texts = match &call.action {
        LeaseAction::Start { .. } => 0,
        LeaseAction::Touch { log, progress, checkpoint, .. } => lines(log) + json(progress) + json(checkpoint),
        // A small spec expands to a hundred fields in the log, so a call that submits jobs gets a separate request.
        LeaseAction::Success { .. } | LeaseAction::SuccessKeepingJobs { .. } if !call.children.is_empty() => {
            REQUEST_BYTES_MAX
        }
        LeaseAction::Success { result, report: finish_report, .. }
        | LeaseAction::SuccessKeepingJobs { result, report: finish_report, .. } => json(result) + report(finish_report),
        LeaseAction::Failure { report: finish_report, .. } => report(finish_report),
        LeaseAction::Release { reason, .. }
        | LeaseAction::ReleaseWithCause { reason, .. }
        | LeaseAction::Bury { reason } => text(reason),
        // raftq's own workers make no such calls.
        LeaseAction::With(..) | LeaseAction::Record(_) | LeaseAction::Suspend(_) => 0,
    };
    texts + CALL_BYTES
}
