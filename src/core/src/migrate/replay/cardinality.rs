//! The cluster-wide caps on shapes and limit groups before feature level 11, and how jobs create limit groups before
//! level 16.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{command::BatchItem, job::Spec, limits};

use crate::{context::ApplyContext, rows::LimitGroup, state::State};

pub const SHAPES_MAX: usize = 10_000;

/// Makes room for the limit groups of these jobs, and charges the search to the entry.
pub fn evict_for_jobs(context: &mut ApplyContext, jobs: &[BatchItem]) {
    let limit_groups = context.state.limits.all().len();
    let may_fill = limit_groups + jobs.len() * limits::LIMITS_PER_JOB_MAX > limits::LIMIT_GROUPS_MAX;
    if context.can_search_groups() && may_fill {
        let needed_groups = jobs.iter().flatten().flat_map(|spec| &spec.limits).map(|(name, _)| name);
        if evict_limit_groups(context.state, &needed_groups.collect::<BTreeSet<_>>()) {
            context.count_group_search(limit_groups);
        }
    }
}

/// Evicts all implicit limit groups without live jobs if the new groups in `named` do not fit. Returns whether a search
/// was performed.
pub fn evict_limit_groups(state: &mut State, named: &BTreeSet<&Arc<str>>) -> bool {
    let new = named.iter().filter(|name| state.limits.get(name).is_none()).count();
    let is_full = state.limits.all().len() + new > limits::LIMIT_GROUPS_MAX;
    if state.limits.implicit_count() == 0 || new == 0 || !is_full {
        return false;
    }
    let implicit = state.limits.all().iter().filter(|(_, group)| group.is_implicit).map(|(name, _)| name);
    let is_unused = |name: &&Arc<str>| state.shared.shapes.count_with_limit(name) == 0 && !named.contains(name);
    for name in implicit.filter(is_unused).cloned().collect::<Vec<_>>() {
        state.edit_limit(&name, |group| *group = LimitGroup::default());
    }
    true
}

/// Before feature level 16, a spec only creates the groups that it declares, and pins those that it refers to.
pub fn create_limit_groups(state: &mut State, spec: &Spec) {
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
