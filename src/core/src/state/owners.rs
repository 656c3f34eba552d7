//! Records which application has declared each schedule and limit group, and which schedules a deploy has removed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{deploy::DeployedType, ids::Index, limits};

use crate::rows::{LimitOwner, RowChanges, RowReader, ScheduleOwnership, TypedRows, keys};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owners {
    schedules: BTreeMap<Arc<str>, Arc<str>>,
    limits: BTreeMap<Arc<str>, LimitOwner>,
    by_application: BTreeSet<(Arc<str>, DeployedType, Arc<str>)>,
    /// The removed schedules, each with the entry that removed it.
    tombstones: BTreeMap<Arc<str>, Index>,
    tombstones_by_age: BTreeSet<(Index, Arc<str>)>,
}

impl Owners {
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut owners = Self::default();
        rows.scan_all().for_each(|keys::ScheduleOwner(name), ownership| match ownership {
            ScheduleOwnership::DeclaredBy(application) => owners.insert_schedule(name, application),
            ScheduleOwnership::RemovedIn(index) => owners.insert_tombstone(name, index),
        });
        rows.scan_all().for_each(|keys::LimitOwner(name), owner| {
            owners.insert_limit(name, *owner);
        });
        owners
    }

    pub fn of_schedule(&self, name: &str) -> Option<&Arc<str>> {
        self.schedules.get(name)
    }

    pub fn of_limit(&self, name: &str) -> Option<&LimitOwner> {
        self.limits.get(name)
    }

    pub(crate) fn limit_count(&self) -> usize {
        self.limits.len()
    }

    /// Returns whether a deploy owns or has removed this schedule.
    pub fn is_deployed(&self, schedule: &str) -> bool {
        self.schedules.contains_key(schedule) || self.tombstones.contains_key(schedule)
    }

    /// Returns the names of this type that an application owns.
    pub fn names(&self, application: &Arc<str>, item_type: DeployedType) -> BTreeSet<Arc<str>> {
        let items = self.by_application.range((application.clone(), item_type, Arc::from(""))..);
        let owned = items.take_while(|(owner, found, _)| owner == application && *found == item_type);
        owned.map(|(.., name)| name.clone()).collect()
    }

    pub(crate) fn own_schedule(&mut self, changes: &mut RowChanges, name: &Arc<str>, application: &Arc<str>) {
        if self.of_schedule(name) != Some(application) {
            self.release_schedule(changes, name);
            changes.put(keys::ScheduleOwner(name.clone()), ScheduleOwnership::DeclaredBy(application.clone()));
            self.insert_schedule(name.clone(), application.clone());
        }
    }

    /// Deletes the owner or the tombstone of a schedule, if it has one.
    pub(crate) fn release_schedule(&mut self, changes: &mut RowChanges, name: &Arc<str>) {
        if !self.is_deployed(name) {
            return;
        }
        if let Some(application) = self.schedules.remove(name) {
            self.by_application.remove(&(application, DeployedType::Schedule, name.clone()));
        }
        if let Some(index) = self.tombstones.remove(name) {
            self.tombstones_by_age.remove(&(index, name.clone()));
        }
        changes.delete(keys::ScheduleOwner(name.clone()));
    }

    /// Records that a deploy removed a schedule. Beyond the limit, the oldest tombstone is dropped.
    pub(crate) fn add_tombstone(&mut self, changes: &mut RowChanges, name: &Arc<str>, index: Index) {
        self.release_schedule(changes, name);
        if self.tombstones.len() >= limits::REMOVED_SCHEDULES_KEPT
            && let Some((_, oldest)) = self.tombstones_by_age.first().cloned()
        {
            self.release_schedule(changes, &oldest);
        }
        changes.put(keys::ScheduleOwner(name.clone()), ScheduleOwnership::RemovedIn(index));
        self.insert_tombstone(name.clone(), index);
    }

    pub(crate) fn set_limit(&mut self, changes: &mut RowChanges, name: &Arc<str>, owner: Option<LimitOwner>) {
        if self.of_limit(name) == owner.as_ref() {
            return;
        }
        if let Some(old) = self.limits.remove(name) {
            self.by_application.remove(&(old.application, DeployedType::Limit, name.clone()));
        }
        changes.set(keys::LimitOwner(name.clone()), owner.clone().map(Box::new));
        if let Some(owner) = owner {
            self.insert_limit(name.clone(), owner);
        }
    }

    fn insert_schedule(&mut self, name: Arc<str>, application: Arc<str>) {
        self.by_application.insert((application.clone(), DeployedType::Schedule, name.clone()));
        self.schedules.insert(name, application);
    }

    fn insert_tombstone(&mut self, name: Arc<str>, index: Index) {
        self.tombstones_by_age.insert((index, name.clone()));
        self.tombstones.insert(name, index);
    }

    fn insert_limit(&mut self, name: Arc<str>, owner: LimitOwner) {
        self.by_application.insert((owner.application.clone(), DeployedType::Limit, name.clone()));
        self.limits.insert(name, owner);
    }
}
