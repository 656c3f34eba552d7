//! Reports the requests that would be denied while tokens are in observe mode.

use raftq_types::{
    access::{TokenId, permissions},
    applied::{Effect, ObservedDenial},
    command::Command,
};

use crate::step::ApplyContext;

pub fn report_denial(step: &mut ApplyContext, token: &TokenId, command: &Command, reason: &'static str) {
    step.emit(Effect::Observed(Box::new(ObservedDenial {
        token: token.clone(),
        verb: permissions::command_name(command),
        reason,
    })));
}

/// Reports a denial for child jobs. The denial applies to the submitter's token, not to the worker's token.
pub fn report_child_denial(step: &mut ApplyContext, token: TokenId, reason: &'static str) {
    step.emit(Effect::Observed(Box::new(ObservedDenial { token, verb: "submit", reason })));
}
