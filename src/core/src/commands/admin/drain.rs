//! The `drain` command. A draining cluster rejects submissions and otherwise keeps running (P5).

use raftq_types::{
    applied::{CommandResponse, Effect},
    limits,
    settings::Drain,
};

use crate::{context::ApplyContext, rows::keys};

/// Starts or stops draining. Repeating the command has no effect, so the original principal, reason and time are
/// preserved.
pub fn drain(context: &mut ApplyContext, drained: bool, reason: Option<&str>) -> CommandResponse {
    if let Err(refusal) = limits::check_text("reason", reason, limits::TEXT_BYTES_MAX) {
        return CommandResponse::Refused(refusal);
    }
    if drained != context.state.drain.drained {
        let by = (&*context.principal).into();
        let since = Some(context.wall());
        context.state.drain = Drain { drained, reason: reason.map(Into::into), by, since };
        context.state.changes.put(keys::Drain, Box::new(context.state.drain.clone()));
        context.emit(Effect::SettingsChanged);
    }
    CommandResponse::Drain(context.state.drain.clone())
}
