//! The `drain` command. A draining cluster rejects submissions and otherwise keeps running (P5).

use raftq_types::{
    applied::{CommandResponse, Effect},
    limits,
    settings::Drain,
};

use crate::{
    rows::{Row, RowKey},
    step::ApplyContext,
};

/// Starts or stops draining. Repeating the command has no effect, so the original principal, reason and time are
/// preserved.
pub fn drain(step: &mut ApplyContext, drained: bool, reason: Option<&str>) -> CommandResponse {
    if let Err(refusal) = limits::check_text("reason", reason, limits::TEXT_BYTES_MAX) {
        return CommandResponse::Refused(refusal);
    }
    if drained != step.state.drain.drained {
        let (by, since) = ((&*step.principal).into(), Some(step.wall()));
        step.state.drain = Drain { drained, reason: reason.map(Into::into), by, since };
        step.state.changes.put(RowKey::Drain, Row::Drain(Box::new(step.state.drain.clone())));
        step.emit(Effect::SettingsChanged);
    }
    CommandResponse::Drain(step.state.drain.clone())
}
