//! The `limit` command, which sets how many jobs of a limit group can run concurrently and how often they can start. A
//! limit of 0 blocks all jobs.
//!
//! A job can create its group implicitly (`"etl:5"`, `"smtp:5/s"`). There may be one group per customer, so an implicit
//! group without live jobs is evicted when there are too many groups. The next submitted or kicked job that needs the
//! group recreates it. A group is never evicted if an operator set its limit, or if a job relies on the group by
//! referring to it without a limit.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    applied::{CommandResponse, Effect},
    command::LimitChange,
    job::{JobShape, Spec},
    limits,
    rate::RateWindow,
    refusal::{Constraint, Refusal},
};

use crate::{context::ApplyContext, migrate::replay, rows::LimitGroup, state::State};

pub fn change_limit(context: &mut ApplyContext, name: &Arc<str>, change: &LimitChange) -> CommandResponse {
    if !context.state.rules().unbounded_classes && change.max.flatten().is_some() {
        replay::cardinality::evict_limit_groups(context.state, &BTreeSet::from([name]));
    }
    if let Err(refusal) = check(context.state, name, change) {
        return CommandResponse::Refused(refusal);
    }
    apply_change(context, name, change);
    CommandResponse::Done
}

/// Applies a change that has been checked.
pub fn apply_change(context: &mut ApplyContext, name: &Arc<str>, change: &LimitChange) {
    let before = context.state.limit(name);
    let now = context.now();
    context.state.edit_limit(name, |group| {
        group.max = change.max.unwrap_or(group.max);
        group.rate = change.rate.unwrap_or(group.rate);
        if group.rate.is_none() {
            group.window = RateWindow::default();
        }
        if let Some(delay_ms) = change.delay_ms {
            group.delayed_until = (delay_ms > 0).then(|| now.after(delay_ms));
        }

        // No tick expires old claims during a delay, and a shorter period also makes claims obsolete.
        group.expire(now);
        // A group that exists only for a delay is removed automatically, because a delay does not pin a group.
        group.is_implicit = !group.is_defined() || (group.is_implicit && (change.max, change.rate) == (None, None));
    });

    if context.state.limit(name) != before {
        context.wake_limit(name);
        context.emit(Effect::SettingsChanged);
    }
}

fn check(state: &State, name: &str, change: &LimitChange) -> Result<(), Refusal> {
    limits::check_name("name", name)?;
    change.rate.flatten().map_or(Ok(()), |rate| rate.check("rate"))?;
    limits::check_range("delay_ms", change.delay_ms.unwrap_or(0), 0, limits::DELAY_MS_MAX)?;
    let defines = change.max.flatten().is_some() || change.rate.flatten().is_some();
    let (count, is_counted) = if state.rules().unbounded_classes {
        (state.limits.explicit_count(), state.limits.get(name).is_some_and(|group| !group.is_implicit))
    } else {
        (state.limits.all().len(), state.limits.get(name).is_some())
    };
    limits::check_count("name", count + usize::from(defines && !is_counted), explicit_groups_max(state))
}

/// Jobs stop pinning groups at the first half of this quota, so the second half is always left for operators.
pub fn explicit_groups_max(state: &State) -> usize {
    limits::LIMIT_GROUPS_MAX * if state.rules().operators_have_own_limit_quota { 2 } else { 1 }
}

/// Creates the groups that a spec declares, and protects the groups that the spec only refers to from eviction. The
/// limits of an existing group are never changed.
pub fn create_for_spec(state: &mut State, spec: &Spec) {
    let is_implicit = state.rules().unused_groups_are_evicted;
    for (name, max) in &spec.limits {
        let rate = spec.rates.get(name).copied();
        let existing = state.limits.get(name).filter(|group| group.is_defined());
        match (existing, max.is_some() || rate.is_some()) {
            (None, true) => {
                // A spec that declares both a concurrency limit and a rate lists the group twice.
                let max = spec.limits.iter().filter(|(other, _)| other == name).find_map(|(_, max)| *max);
                state.edit_limit(name, |group| (group.max, group.rate, group.is_implicit) = (max, rate, is_implicit));
            }
            (Some(group), false) if group.is_implicit && state.limits.explicit_count() < limits::LIMIT_GROUPS_MAX => {
                state.edit_limit(name, |group| group.is_implicit = false);
            }
            _ => {}
        }
    }
}

/// Counts a claim against the rates of the job's groups.
pub fn record_claim(context: &mut ApplyContext, shape: &JobShape) {
    let now = context.now();
    for name in &shape.limits {
        if let Some(rate) = context.state.limits.get(name).and_then(|group| group.rate) {
            let mut has_freed_slots = false;
            context.state.edit_limit(name, |group| {
                let remaining = group.window.remaining(rate);
                group.window.expire(rate, now);
                has_freed_slots = group.window.remaining(rate) > remaining;
                group.window.record(rate, now);
            });

            // Ticks do not expire claims while the group is open, so the leader's forecast did not count these slots.
            if has_freed_slots {
                context.wake_limit(name);
            }
        }
    }
}

/// Returns the groups to delay for a lease holder. A holder can delay only the leased job's groups.
pub fn groups_to_delay(shape: &JobShape, name: Option<&Arc<str>>) -> Result<Vec<Arc<str>>, Refusal> {
    let groups: Vec<Arc<str>> =
        shape.limits.iter().filter(|own| name.is_none_or(|name| name == *own)).cloned().collect();
    match name {
        Some(_) if groups.is_empty() => Err(Constraint::ForeignLimitGroup.at("delay_limit.name")),
        _ => Ok(groups),
    }
}

/// Blocks a group for a lease holder, within the policy's cap. Several workers report the same overload, so the longest
/// delay applies.
pub fn delay(context: &mut ApplyContext, name: &Arc<str>, mut delay_ms: u64) {
    if context.state.rules().limit_delays_are_capped {
        delay_ms = delay_ms.min(context.state.settings.longest_limit_delay_ms());
    }
    let until = (delay_ms > 0).then(|| context.now().after(delay_ms));
    context.state.edit_limit(name, |group| {
        group.is_implicit |= !group.is_defined();
        group.delayed_until = group.delayed_until.max(until);
    });
}

/// Expires the delays and the old claims of at most `chunk` groups.
pub fn expire(context: &mut ApplyContext, chunk: usize) {
    let now = context.now();
    for _ in 0..chunk {
        let Some((_, name)) = context.state.limits.first_deadline().filter(|(at, _)| *at <= now).cloned() else {
            return;
        };
        context.state.edit_limit(&name, |group: &mut LimitGroup| group.expire(now));
        context.state.evict_limit_if_unused(&name);
        context.wake_limit(&name);
    }
}
