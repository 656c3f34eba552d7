//! Reports the requests that would be denied while tokens are in observe mode.

use raftq_types::{
    access::{TokenId, permissions},
    applied::{Effect, Observed},
    command::Command,
};

use crate::step::Step;

pub fn tell(step: &mut Step, token: &TokenId, command: &Command, reason: &'static str) {
    step.emit(Effect::Observed(Box::new(Observed { token: token.clone(), verb: permissions::verb(command), reason })));
}

/// Reports a denial for child jobs. The denial applies to the submitter's token, not to the worker's token.
pub fn tell_of_jobs(step: &mut Step, token: TokenId, reason: &'static str) {
    step.emit(Effect::Observed(Box::new(Observed { token, verb: "submit", reason })));
}
