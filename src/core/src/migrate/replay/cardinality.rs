//! The cluster-wide caps on shapes and limit groups before feature level 11.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::limits;

use crate::{rows::LimitGroup, state::State};

pub const SHAPES_MAX: usize = 10_000;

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
