//! The combinations of limit groups that live jobs use, and the combinations whose jobs could starve.
//!
//! A job that needs several things at once can starve if other jobs keep taking each of them separately. That requires
//! either two groups that other combinations also use, or one group and several units of a named resource. The common
//! combination of a global group and a group per customer cannot starve, so it is never listed as a contender.
//! Combinations that differ only in such private groups have the same *contested part*, which a claim examines once.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    ids::{JobId, Priority},
    job::JobShape,
    resources::UNIT_MILLI,
};

/// The first job of a class. Heads sort by priority and then by ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClassHead {
    pub priority: Priority,
    pub id: JobId,
}

const FIRST_HEAD: ClassHead = ClassHead { priority: Priority(i64::MIN), id: JobId(0) };

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LimitSet {
    pub limits: Vec<Arc<str>>,
    /// Whether the jobs also request more than one unit of a named resource.
    pub needs_several_units: bool,
}

#[derive(Clone, Debug, Default)]
pub struct LimitSetIndex {
    sets: BTreeMap<Arc<LimitSet>, SetUsage>,
    by_limit: BTreeSet<(Arc<str>, Arc<LimitSet>)>,
    heads: BTreeSet<(Arc<LimitSet>, ClassHead)>,
    /// The sets that could starve, by their contested part and then by their first ready job.
    contenders: BTreeMap<Arc<LimitSet>, BTreeMap<ClassHead, Arc<LimitSet>>>,
    /// The contested parts, under each of their groups and by their first ready job.
    contests: BTreeMap<(Arc<str>, ClassHead), Arc<LimitSet>>,
}

#[derive(Clone, Debug, Default)]
struct SetUsage {
    /// The number of distinct shapes of the live jobs.
    shapes: u32,
    /// The set's keys in [`LimitSetIndex::contenders`].
    listed_as: Option<(Arc<LimitSet>, ClassHead)>,
}

impl LimitSet {
    fn of(shape: &JobShape) -> Self {
        let needs_several_units = shape.resources.values().any(|milli| *milli > UNIT_MILLI);
        Self { limits: shape.limits.iter().cloned().collect(), needs_several_units }
    }
}

impl LimitSetIndex {
    /// Returns whether any ready job has a limit group.
    pub fn has_ready_jobs(&self) -> bool {
        !self.heads.is_empty()
    }

    /// Returns the contested parts that include this group, in the order of their first ready jobs. Each comes with the
    /// priority of that job.
    pub fn contests<'a>(&'a self, limit: &'a Arc<str>) -> impl Iterator<Item = (Priority, &'a Arc<LimitSet>)> {
        let from = self.contests.range((limit.clone(), FIRST_HEAD)..);
        from.take_while(move |((entry_limit, _), _)| entry_limit == limit)
            .map(|((_, head), part)| (head.priority, part))
    }

    /// Returns the sets that have this contested part, in the order of their first ready jobs.
    pub fn contenders<'a>(&'a self, part: &'a LimitSet) -> impl Iterator<Item = &'a Arc<LimitSet>> {
        self.contenders.get(part).into_iter().flat_map(BTreeMap::values)
    }

    pub fn heads<'a>(&'a self, set: &'a Arc<LimitSet>) -> impl Iterator<Item = ClassHead> {
        self.heads
            .range((set.clone(), FIRST_HEAD)..)
            .take_while(move |(entry_set, _)| entry_set == set)
            .map(|(_, head)| *head)
    }

    pub fn sets_with<'a>(&'a self, limit: &'a Arc<str>) -> impl Iterator<Item = &'a Arc<LimitSet>> {
        let from = self.by_limit.range((limit.clone(), Arc::default())..);
        from.take_while(move |(entry_limit, _)| entry_limit == limit).map(|(_, set)| set)
    }

    /// Returns whether jobs with different sets use this group.
    pub fn is_in_several_sets(&self, limit: &Arc<str>) -> bool {
        self.sets_with(limit).nth(1).is_some()
    }

    pub(super) fn add_shape(&mut self, shape: &JobShape) {
        let set = Arc::new(LimitSet::of(shape));
        let usage = self.sets.entry(set.clone()).or_default();
        usage.shapes += 1;
        if usage.shapes == 1 {
            self.by_limit.extend(set.limits.iter().map(|limit| (limit.clone(), set.clone())));
            self.relist_neighbors(&set);
        }
    }

    /// The shape's classes must have been removed.
    pub(super) fn remove_shape(&mut self, shape: &JobShape) {
        let set = self.find(shape);
        let usage = self.sets.get_mut(&set).expect("the set was found above");
        usage.shapes -= 1;
        if usage.shapes == 0 {
            self.sets.remove(&set);
            set.limits.iter().for_each(|limit| _ = self.by_limit.remove(&(limit.clone(), set.clone())));
            self.relist_neighbors(&set);
        }
    }

    pub(super) fn add_class(&mut self, shape: &JobShape, head: ClassHead) {
        let set = self.find(shape);
        self.heads.insert((set.clone(), head));
        self.relist(&set);
    }

    pub(super) fn remove_class(&mut self, shape: &JobShape, head: ClassHead) {
        let set = self.find(shape);
        self.heads.remove(&(set.clone(), head));
        self.relist(&set);
    }

    fn find(&self, shape: &JobShape) -> Arc<LimitSet> {
        self.sets.get_key_value(&LimitSet::of(shape)).expect("the set of a live shape is indexed").0.clone()
    }

    /// Updates the sets that began or ceased to be the only set of a group, because this set was added or removed.
    fn relist_neighbors(&mut self, set: &LimitSet) {
        let neighbors: Vec<_> = set.limits.iter().flat_map(|limit| self.sets_with(limit).take(2)).cloned().collect();
        neighbors.iter().for_each(|neighbor| self.relist(neighbor));
    }

    fn relist(&mut self, set: &Arc<LimitSet>) {
        let listing = self.contested_part(set).and_then(|part| Some((part, self.heads(set).next()?)));
        let usage = self.sets.get_mut(set).expect("a relisted set is indexed");
        if let Some((part, head)) = std::mem::replace(&mut usage.listed_as, listing.clone()) {
            self.edit_contenders(&part, |sets| _ = sets.remove(&head));
        }
        if let Some((part, head)) = listing {
            self.edit_contenders(&part, |sets| _ = sets.insert(head, set.clone()));
        }
    }

    /// Returns what the jobs of a set must win at the same time, or `None` if they cannot starve.
    fn contested_part(&self, set: &Arc<LimitSet>) -> Option<Arc<LimitSet>> {
        if set.needs_several_units {
            return Some(set.clone());
        }
        let limits = set.limits.iter().filter(|limit| set.limits.len() > 1 && self.is_in_several_sets(limit));
        let part = LimitSet { limits: limits.cloned().collect(), needs_several_units: false };
        (part.limits.len() > 1).then(|| Arc::new(part))
    }

    fn edit_contenders(&mut self, part: &Arc<LimitSet>, edit: impl FnOnce(&mut BTreeMap<ClassHead, Arc<LimitSet>>)) {
        let sets = self.contenders.entry(part.clone()).or_default();
        let before = sets.keys().next().copied();
        edit(sets);
        let first = sets.keys().next().copied();
        if first.is_none() {
            self.contenders.remove(part);
        }
        for limit in part.limits.iter().filter(|_| before != first) {
            if let Some(head) = before {
                self.contests.remove(&(limit.clone(), head));
            }
            self.contests.extend(first.map(|head| ((limit.clone(), head), part.clone())));
        }
    }
}
