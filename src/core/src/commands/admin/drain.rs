//! drain: submissions are refused, and everything else goes on (P5).

use raftq_types::{
    applied::{Answer, Effect},
    limits,
    settings::Drain,
};

use crate::{
    rows::{Row, RowKey},
    step::Step,
};

/// A second drain changes nothing: the first principal, reason and time stay.
pub fn drain(step: &mut Step, drained: bool, reason: Option<&str>) -> Answer {
    if let Err(refusal) = limits::check_text("reason", reason, limits::TEXT_BYTES_MAX) {
        return Answer::Refused(refusal);
    }
    if drained != step.state.drain.drained {
        let (by, since) = ((&*step.principal).into(), Some(step.wall()));
        step.state.drain = Drain { drained, reason: reason.map(Into::into), by, since };
        step.state.changes.put(RowKey::Drain, Row::Drain(Box::new(step.state.drain.clone())));
        step.emit(Effect::SettingsChanged);
    }
    Answer::Drain(step.state.drain.clone())
}
