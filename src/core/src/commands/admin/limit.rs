//! The `limit` command, which sets how many jobs of a limit group can run concurrently and how often they can start. A
//! limit of 0 blocks all jobs.
//!
//! A job can create its group implicitly (`"etl:5"`, `"smtp:5/s"`). There may be one group per customer, so an implicit
//! group without live jobs is evicted when there are too many groups. The next submitted or requeued job that needs the
//! group recreates it. A group is never evicted if an operator set its limit, or if a job relies on the group by
//! referring to it without a limit.
//!
//! No job runs without its limits. A job cannot name a group that has no limit, and a removed limit stays until no live
//! job names it. An operator's value always applies, and otherwise the strictest value that a job has requested since
//! the group last had no pending jobs. A job changes no group that queues outside its grant use.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    access::{AuthMode, grant::Grant},
    applied::{CommandResponse, Effect},
    command::LimitChange,
    job::{JobShape, Spec},
    limits,
    rate::{Rate, RateWindow},
    refusal::{Constraint, FieldCause, Refusal, StateCause},
};

use crate::{
    context::ApplyContext,
    migrate::replay,
    rows::{LimitGroup, LimitSource},
    state::State,
};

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

pub fn create_limit(context: &mut ApplyContext, name: &Arc<str>, change: &LimitChange) -> CommandResponse {
    if context.state.limits.get(name).is_some_and(LimitGroup::is_defined) {
        return CommandResponse::Refused(StateCause::LimitExists { name: (&**name).into() }.into());
    }
    change_limit(context, name, change)
}

/// Applies a change that has been checked. A change that would leave the group without a limit is a removal.
pub fn apply_change(context: &mut ApplyContext, name: &Arc<str>, change: &LimitChange) {
    edit(context, name, change, is_removal(context.state, name, change));
}

fn is_removal(state: &State, name: &str, change: &LimitChange) -> bool {
    let kept = state.limits.get(name).map_or_default(LimitGroup::without_removed);
    change.max.unwrap_or(kept.max).is_none() && change.rate.unwrap_or(kept.rate).is_none()
}

/// Checks the removal of the values that `change` names. A removed maximum stays until its jobs have finished, which a
/// maximum of 0 would prevent forever.
pub fn check_removal(state: &State, name: &str, change: &LimitChange) -> Result<(), Refusal> {
    let removes_zero = change.max == Some(None) && state.limits.get(name).is_some_and(|group| group.max == Some(0));
    if removes_zero && state.rules().jobs_keep_their_limits && state.has_jobs_with_limit(name) {
        return Err(StateCause::LimitBlocksJobs { name: name.into() }.into());
    }
    Ok(())
}

/// Removes the values that `change` names.
pub fn remove(context: &mut ApplyContext, name: &Arc<str>, change: &LimitChange) {
    edit(context, name, change, true);
}

fn edit(context: &mut ApplyContext, name: &Arc<str>, change: &LimitChange, is_removal: bool) {
    let before = context.state.limit(name);
    let now = context.now();
    let is_removal = is_removal && context.state.rules().jobs_keep_their_limits;
    context.state.edit_limit(name, |group| {
        if let Some(max) = change.max {
            (group.max, group.sources.max) = changed_value(group.max, max, is_removal);
        }
        if let Some(rate) = change.rate {
            (group.rate, group.sources.rate) = changed_value(group.rate, rate, is_removal);
        }
        if group.rate.is_none() {
            group.window = RateWindow::default();
        }
        if let Some(delay_ms) = change.delay_ms {
            group.delayed_until = (delay_ms > 0).then(|| now.after(delay_ms));
        }

        // No tick expires old claims during a delay, and a shorter period also makes claims obsolete.
        group.expire(now);
        // A group that exists only for a delay is removed automatically, because a delay does not pin a group.
        let pins = !is_removal && (change.max, change.rate) != (None, None);
        group.is_implicit = !group.is_defined() || (group.is_implicit && !pins);
    });
    context.state.complete_limit_removal(name);

    if context.state.limit(name) != before {
        context.wake_limit(name);
        context.emit(Effect::SettingsChanged);
    }
}

fn changed_value<T>(old: Option<T>, new: Option<T>, is_removal: bool) -> (Option<T>, LimitSource) {
    match old {
        _ if !is_removal => (new, LimitSource::Operator),
        Some(_) => (old, LimitSource::Removed),
        None => (None, LimitSource::Jobs),
    }
}

fn check(state: &State, name: &str, change: &LimitChange) -> Result<(), Refusal> {
    limits::check_name("name", name)?;
    change.rate.flatten().map_or(Ok(()), |rate| rate.check("rate"))?;
    limits::check_range("delay_ms", change.delay_ms.unwrap_or(0), 0, limits::DELAY_MS_MAX)?;
    if is_removal(state, name, change) {
        check_removal(state, name, change)?;
    }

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

/// Returns the groups for which a spec requests a concurrency limit or a rate.
pub fn declared_groups(spec: &Spec) -> impl Iterator<Item = &Arc<str>> {
    spec.limits.iter().filter(|(_, max)| max.is_some()).map(|(name, _)| name).chain(spec.rates.keys())
}

/// Rejects a spec that names a group without a limit. The earlier jobs of its batch will define the `planned` groups.
pub fn check_defined(state: &State, spec: &Spec, planned: &BTreeSet<Arc<str>>) -> Result<(), Refusal> {
    let is_defined = |name: &Arc<str>| {
        state.limits.get(name).is_some_and(LimitGroup::is_defined)
            || planned.contains(name)
            || declared_groups(spec).any(|declared| declared == name)
    };
    match spec.limits.iter().find(|(name, _)| state.rules().jobs_keep_their_limits && !is_defined(name)) {
        Some((name, _)) => Err(FieldCause::UnknownLimit { name: (&**name).into() }.at("limits")),
        None => Ok(()),
    }
}

/// Rejects a spec that would tighten a group for jobs outside its grant. A looser value is accepted, and changes
/// nothing.
pub fn check_scope(state: &State, spec: &Spec) -> Result<(), Refusal> {
    match spec.limits.iter().find(|(name, max)| tightens_for_others(state, spec, name, *max)) {
        Some((name, _)) => Err(StateCause::LimitOfOtherQueues { name: (&**name).into() }.into()),
        None => Ok(()),
    }
}

fn tightens_for_others(state: &State, spec: &Spec, name: &Arc<str>, max: Option<u32>) -> bool {
    let tightens = |group: &LimitGroup| tightened(group, max, spec.rates.get(name)) != (group.max, group.rate);
    state.limits.get(name).is_some_and(tightens) && is_used_outside_grant(state, spec, name)
}

fn is_used_outside_grant(state: &State, spec: &Spec, name: &Arc<str>) -> bool {
    let Some((grant, group)) = enforced_grant(state, spec).zip(state.limits.get(name)) else { return false };
    // The job that has set a value may have finished, but the next job of its queue will need that value again.
    !group.set_in.iter().chain(state.shared.shapes.queues_in(name)).all(|queue| grant.reaches(queue))
}

/// Returns the group's values after a job has requested these.
fn tightened(group: &LimitGroup, max: Option<u32>, rate: Option<&Rate>) -> (Option<u32>, Option<Rate>) {
    let max = max.filter(|_| group.sources.max != LimitSource::Operator);
    let rate = rate.copied().filter(|_| group.sources.rate != LimitSource::Operator);
    (group.max.into_iter().chain(max).min(), group.rate.into_iter().chain(rate).reduce(Rate::within))
}

fn enforced_grant<'a>(state: &State, spec: &'a Spec) -> Option<&'a Grant> {
    spec.grant.as_deref().filter(|_| state.access.mode == AuthMode::Require)
}

/// Gives a group the values that a job has requested.
fn set_values(group: &mut LimitGroup, values: (Option<u32>, Option<Rate>), queue: Option<&Arc<str>>) {
    if values != (group.max, group.rate) {
        (group.max, group.rate) = values;
        group.set_in = queue.cloned();
    }
}

/// Lets a new job replace the values of earlier jobs in its idle groups, where no job still relies on them. Failed jobs
/// do not count, or one of them would preserve an outdated value until somebody deletes it.
pub fn redefine_idle_groups(state: &mut State, spec: &Spec) {
    if !state.rules().jobs_keep_their_limits {
        return;
    }

    let queue = enforced_grant(state, spec).map(|_| &spec.queue);
    for (name, max) in &spec.limits {
        let is_idle =
            !state.indexes.has_pending_jobs(name) && state.limits.get(name).is_some_and(LimitGroup::is_defined);
        if !is_idle || is_used_outside_grant(state, spec, name) {
            continue;
        }
        state.edit_limit(name, |group| {
            let max = max.filter(|_| group.sources.max == LimitSource::Jobs);
            let rate = spec.rates.get(name).copied().filter(|_| group.sources.rate == LimitSource::Jobs);
            set_values(group, (max.or(group.max), rate.or(group.rate)), queue);
        });
    }
}

/// Creates or tightens the groups that a spec declares, and protects the groups that the spec only refers to from
/// eviction.
pub fn create_for_spec(state: &mut State, spec: &Spec) {
    if !state.rules().jobs_keep_their_limits {
        return replay::cardinality::create_limit_groups(state, spec);
    }

    let queue = enforced_grant(state, spec).map(|_| &spec.queue);
    for (name, max) in &spec.limits {
        let is_reference = declared_groups(spec).all(|declared| declared != name);
        let pins = is_reference && state.limits.explicit_count() < limits::LIMIT_GROUPS_MAX;
        // A revived job has not passed `check_scope` with the group's current values.
        let is_barred = tightens_for_others(state, spec, name, *max);

        state.edit_limit(name, |group| {
            group.is_implicit = !group.is_defined() || (group.is_implicit && !pins);
            if !is_barred {
                set_values(group, tightened(group, *max, spec.rates.get(name)), queue);
            }

            // The job that was planned to define the group has been rejected with a dependency, so this job must wait.
            if is_reference && !group.is_defined() {
                (group.max, group.sources.max) = (Some(0), LimitSource::Removed);
            }
        });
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
