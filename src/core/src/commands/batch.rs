//! Ends a group's batch on a user's request, so that the next member starts a new batch once no member is live.

use std::sync::Arc;

use raftq_types::{applied::CommandResponse, limits, refusal::StateCause};

use crate::context::ApplyContext;

pub fn end(context: &mut ApplyContext, group: &Arc<str>) -> CommandResponse {
    if let Err(refusal) = limits::check_name("name", group) {
        return CommandResponse::Refused(refusal);
    }
    match context.end_batches(group) {
        true => CommandResponse::Done,
        false => CommandResponse::Refused(StateCause::NoBatch { group: (&**group).into() }.into()),
    }
}
