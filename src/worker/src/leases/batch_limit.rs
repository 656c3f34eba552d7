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
    let payload_bytes = match &call.action {
        LeaseAction::Start { .. } => 0,
        LeaseAction::Touch { log, progress, checkpoint, .. } => {
            log_bytes(log) + json_bytes(progress.as_ref()) + json_bytes(checkpoint.as_ref())
        }
        // A small spec expands to a hundred fields in the log, so a call that submits jobs gets a separate request.
        LeaseAction::Success { .. } | LeaseAction::SuccessKeepingJobs { .. } if !call.children.is_empty() => {
            REQUEST_BYTES_MAX
        }
        LeaseAction::Success { result, report, .. } | LeaseAction::SuccessKeepingJobs { result, report, .. } => {
            json_bytes(result.as_ref()) + report_bytes(report)
        }
        LeaseAction::Failure { report, .. } => report_bytes(report),
        LeaseAction::Release { reason, .. }
        | LeaseAction::ReleaseWithCause { reason, .. }
        | LeaseAction::GiveUp { reason } => text_bytes(reason.as_deref()),
        // raftq's own workers make no such calls.
        LeaseAction::With(..) | LeaseAction::Record(_) | LeaseAction::Suspend(_) => 0,
    };
    payload_bytes + CALL_BYTES
}

fn report_bytes(report: &FinishReport) -> usize {
    let texts = [&report.error, &report.stdout, &report.stderr];
    texts.into_iter().map(|text| text_bytes(text.as_deref())).sum::<usize>() + log_bytes(&report.log)
}

fn log_bytes(log: &[(Box<str>, Box<str>)]) -> usize {
    log.iter().map(|(kind, text)| kind.len() + text.len()).sum()
}

fn text_bytes(text: Option<&str>) -> usize {
    text.map_or(0, str::len)
}

fn json_bytes(json: Option<&Json>) -> usize {
    json.map_or(0, |json| json.0.len())
}
