//! Reports the requests that would be denied while tokens are in observe mode.

use raftq_types::{
    access::{TokenId, permissions},
    applied::{Effect, ObservedDenial},
    command::Command,
};

use crate::context::ApplyContext;

pub fn report_denial(context: &mut ApplyContext, token: &TokenId, command: &Command, reason: &'static str) {
    context.emit(Effect::Observed(Box::new(ObservedDenial {
        token: token.clone(),
        verb: permissions::command_name(command),
        reason,
    })));
}

/// Reports a denial for child jobs. The denial applies to the submitter's token, not to the worker's token.
pub fn report_child_denial(context: &mut ApplyContext, token: TokenId, reason: &'static str) {
    context.emit(Effect::Observed(Box::new(ObservedDenial { token, verb: "submit", reason })));
}
