//! limit: sets how many jobs of a limit group may run. 0 lets none run, and without a number there is no limit.
//!
//! A job may bring its group along (`"etl:5"`). There may be one for each customer, so such a group makes room for
//! others once there are too many and no live job is in it: the next job that needs it brings it again, also one that
//! is kicked. A group stays if an operator has set it, or if a job has named it without a number, and so relies on it.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    applied::{Answer, Effect},
    feature_level::FeatureLevel,
    limits,
    refusal::Refusal,
};

use crate::{
    rows::{Row, RowKey},
    state::State,
    step::Step,
};

pub fn limit(step: &mut Step, name: &Arc<str>, max: Option<u32>) -> Answer {
    if max.is_some() {
        step.state.make_room_for_limits(&BTreeSet::from([name]));
    }
    if let Err(refusal) = check(step, name, max) {
        return Answer::Refused(refusal);
    }
    let before = match max {
        Some(max) => step.state.limits.insert(name.clone(), max),
        None => step.state.limits.remove(name),
    };
    let was_brought = step.state.brought_limits.remove(name);
    if before == max && !was_brought {
        return Answer::Done;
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
    Answer::Done
}

fn check(step: &Step, name: &str, max: Option<u32>) -> Result<(), Refusal> {
    limits::check_name("name", name)?;
    let new = max.is_some() && !step.state.limits.contains_key(name);
    limits::check_count("name", step.state.limits.len() + usize::from(new), limits::LIMIT_GROUPS_MAX)
}

impl State {
    /// Creates the group that a spec names (`"etl:5"`) if it does not exist. It never changes an existing one.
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

    /// A job relies on this group without bringing it along.
    pub(crate) fn keep_limit(&mut self, name: &Arc<str>) {
        if self.brought_limits.remove(name) {
            self.changes.put(RowKey::Limit(name.clone()), Row::Limit(self.limits[name]));
        }
    }

    /// Removes the groups that jobs have brought along and no live one is in, if there is no room for those of `named`
    /// that are new. All go at once, so that the next ones find room without a search. Returns whether it has searched.
    pub(crate) fn make_room_for_limits(&mut self, named: &BTreeSet<&Arc<str>>) -> bool {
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
