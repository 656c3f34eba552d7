//! Describes the waits of suspended workflows. The node's messages contain no times, because it does not know the
//! user's time zone.

use raftq_api::{WaitCause, WaitReasonView, spec::exec_args::format_command_line};

/// Returns the step that a suspended job waits in.
pub fn step_of(cause: &WaitCause) -> Option<&str> {
    match cause {
        WaitCause::Children { step, .. } | WaitCause::Sleep { step, .. } | WaitCause::Signal { step, .. } => Some(step),
        _ => None,
    }
}

/// Returns what happens to a step at its deadline, and when.
pub fn deadline(cause: &WaitCause) -> Option<(&'static str, u64)> {
    match cause {
        WaitCause::Sleep { until, .. } => Some(("ends", (*until)?)),
        WaitCause::Signal { until, .. } => Some(("times out", (*until)?)),
        _ => None,
    }
}

/// Returns the reason's message, followed by its step's deadline. `format_time` returns a phrase such as `in 5 h`.
pub fn describe(reason: &WaitReasonView, format_time: impl Fn(u64) -> String) -> String {
    match deadline(&reason.cause) {
        Some((event, at)) => format!("{}; {event} {}", reason.message, format_time(at)),
        None => reason.message.clone(),
    }
}

/// Returns the command that ends a wait for a signal.
pub fn signal_command(id: u64, cause: &WaitCause) -> Option<String> {
    let WaitCause::Signal { signal, .. } = cause else { return None };
    Some(format!("raftq signal {id} {} [VALUE]", format_command_line([signal.as_str()])))
}
