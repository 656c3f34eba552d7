//! The `limit` command, which sets how many jobs of a limit group can run concurrently. A limit of 0 blocks all jobs,
//! and omitting the number removes the limit.
//!
//! A job can create its group implicitly (`"etl:5"`). There may be one group per customer, so an implicit group without
//! live jobs is evicted when there are too many groups. The next submitted or kicked job that needs the group recreates
//! it. A group is never evicted if an operator set its limit, or if a job relies on the group by referring to it
//! without a number.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    applied::{CommandResponse, Effect},
    feature_level::FeatureLevel,
    limits,
    refusal::Refusal,
};

use crate::{
    rows::{Row, RowKey},
    state::State,
    step::ApplyContext,
};

pub fn set_limit(step: &mut ApplyContext, name: &Arc<str>, max: Option<u32>) -> CommandResponse {
    if max.is_some() {
        step.state.evict_limit_groups(&BTreeSet::from([name]));
    }
    if let Err(refusal) = check(step, name, max) {
        return CommandResponse::Refused(refusal);
    }
    let before = match max {
        Some(max) => step.state.limits.insert(name.clone(), max),
        None => step.state.limits.remove(name),
    };
    let was_brought = step.state.brought_limits.remove(name);
    if before == max && !was_brought {
        return CommandResponse::Done;
    }
    let key = RowKey::Limit(name.clone());
    match max {
        Some(max) => step.state.changes.put(key, Row::Limit(max)),
        None => step.state.changes.delete(key),
    }
    if before != max {
        step.wake_limit(name);
        step.emit(Effect::SettingsChanged);
    }
    CommandResponse::Done
}

fn check(step: &ApplyContext, name: &str, max: Option<u32>) -> Result<(), Refusal> {
    limits::check_name("name", name)?;
    let new = max.is_some() && !step.state.limits.contains_key(name);
    limits::check_count("name", step.state.limits.len() + usize::from(new), limits::LIMIT_GROUPS_MAX)
}

impl State {
    /// Creates the group that a spec declares (`"etl:5"`). An existing group is never changed.
    pub(crate) fn create_limit(&mut self, name: &Arc<str>, max: u32) {
        if self.limits.contains_key(name) {
            return;
        }
        self.limits.insert(name.clone(), max);
        let is_brought = self.level >= FeatureLevel(8);
        if is_brought {
            self.brought_limits.insert(name.clone());
        }
        let row = if is_brought { Row::LimitOfJobs(max) } else { Row::Limit(max) };
        self.changes.put(RowKey::Limit(name.clone()), row);
    }

    /// Protects a group from eviction, because a job refers to the group without declaring its limit.
    pub(crate) fn pin_limit(&mut self, name: &Arc<str>) {
        if self.brought_limits.remove(name) {
            self.changes.put(RowKey::Limit(name.clone()), Row::Limit(self.limits[name]));
        }
    }

    /// Evicts the implicit groups without live jobs if the new groups in `named` do not fit. All unused groups are
    /// evicted together, so that subsequent submissions fit without a search. Returns whether a search was performed.
    pub(crate) fn evict_limit_groups(&mut self, named: &BTreeSet<&Arc<str>>) -> bool {
        let new = named.iter().filter(|name| !self.limits.contains_key(**name)).count();
        let is_full = self.limits.len() + new > limits::LIMIT_GROUPS_MAX;
        if self.brought_limits.is_empty() || new == 0 || !is_full {
            return false;
        }
        let used: BTreeSet<&Arc<str>> = self.shared.shapes.values().flat_map(|shape| &shape.limits).collect();
        let is_unused = |name: &&Arc<str>| !used.contains(name) && !named.contains(name);
        let unused: Vec<Arc<str>> = self.brought_limits.iter().filter(is_unused).cloned().collect();
        for name in unused {
            self.limits.remove(&name);
            self.brought_limits.remove(&name);
            self.changes.delete(RowKey::Limit(name));
        }
        true
    }
}
