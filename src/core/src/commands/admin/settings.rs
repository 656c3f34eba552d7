//! Applies the settings that an operator changes with `PUT /v1/policy`.

use raftq_types::{
    applied::{CommandResponse, Effect},
    command::PolicyChange,
    limits::{self, check_range},
    refusal::Refusal,
};

use crate::{
    context::{ApplyContext, unschedulable},
    rows::keys,
};

pub fn update_settings(context: &mut ApplyContext, change: &PolicyChange) -> CommandResponse {
    if let Err(refusal) = check(change) {
        return CommandResponse::Refused(refusal);
    }

    let settings = &mut context.state.settings;
    settings.live_jobs_max = change.live_jobs_max.unwrap_or(settings.live_jobs_max);
    settings.archive_after_ms = change.archive_after_ms.unwrap_or(settings.archive_after_ms);
    settings.delete_after_ms = change.delete_after_ms.unwrap_or(settings.delete_after_ms);
    settings.hold_impossible = change.hold_impossible.unwrap_or(settings.hold_impossible);
    settings.limit_delay_max_ms = change.limit_delay_max_ms.or(settings.limit_delay_max_ms);
    context.state.changes.put(keys::Policy, context.state.settings.clone());

    if let Some(timeout_ms) = change.pool_timeout_ms {
        context.state.pool.timeout_ms = timeout_ms;
        context.state.changes.put(keys::Pool, context.state.pool.clone());
    }

    unschedulable::request_recheck(context);
    context.emit(Effect::SettingsChanged);
    CommandResponse::Done
}

fn check(change: &PolicyChange) -> Result<(), Refusal> {
    check_range("live_jobs_max", change.live_jobs_max.unwrap_or(0), 0, limits::LIVE_JOBS_MAX_MAX)?;
    let archive_after_ms = change.archive_after_ms.flatten().unwrap_or(0);
    check_range("archive_after_ms", archive_after_ms, 0, limits::DELAY_MS_MAX)?;
    let delete_after_ms = change.delete_after_ms.flatten().unwrap_or(0);
    check_range("delete_after_ms", delete_after_ms, 0, limits::DELAY_MS_MAX)?;
    check_range("limit_delay_max_ms", change.limit_delay_max_ms.unwrap_or(0), 0, limits::DELAY_MS_MAX)?;
    let timeout_ms = change.pool_timeout_ms.unwrap_or(limits::POOL_TIMEOUT_MS_MIN);
    check_range("pool_timeout_ms", timeout_ms, limits::POOL_TIMEOUT_MS_MIN, limits::POOL_TIMEOUT_MS_MAX)
}
