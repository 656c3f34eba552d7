//! While tokens are only observed: tells which requests would be refused.

use raftq_types::{
    access::{TokenId, permissions},
    applied::{Effect, Observed},
    command::Command,
};

use crate::step::Step;

pub fn tell(step: &mut Step, token: &TokenId, command: &Command, reason: &'static str) {
    step.emit(Effect::Observed(Box::new(Observed { token: token.clone(), verb: permissions::verb(command), reason })));
}

/// The same, for jobs that a finish submits: their submitter's token is short of something, and not that of the worker.
pub fn tell_of_jobs(step: &mut Step, token: TokenId, reason: &'static str) {
    step.emit(Effect::Observed(Box::new(Observed { token, verb: "submit", reason })));
}
