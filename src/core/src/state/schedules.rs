//! The schedule table.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    ids::WallMs,
    schedule::{NextSlot, Schedule},
};

use crate::rows::{RowReader, TypedRows, keys};

/// All schedules, with indexes of the schedules that the leader must advance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schedules {
    by_name: BTreeMap<Arc<str>, Schedule>,
    by_slot: BTreeSet<(WallMs, Arc<str>)>,
    unplanned: BTreeSet<Arc<str>>,
}

impl Schedules {
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut schedules = Schedules::default();
        rows.scan_all().for_each(|keys::Schedule(name), schedule| schedules.put(name, schedule));
        schedules
    }

    pub fn all(&self) -> &BTreeMap<Arc<str>, Schedule> {
        &self.by_name
    }

    /// Returns up to `limit` schedules that the leader must advance: unplanned schedules first, then due schedules. The
    /// cost is proportional to the result.
    pub fn due_for_advance(&self, now: WallMs, limit: usize) -> Vec<(Arc<str>, Schedule)> {
        let due = self.by_slot.iter().take_while(|(slot, _)| *slot <= now).map(|(_, name)| name);
        self.unplanned.iter().chain(due).take(limit).map(|name| (name.clone(), self.by_name[name].clone())).collect()
    }

    pub fn put(&mut self, name: Arc<str>, schedule: Schedule) {
        self.remove(&name);
        match (schedule.paused, schedule.next) {
            (false, NextSlot::Unplanned) => drop(self.unplanned.insert(name.clone())),
            (false, NextSlot::Slot(slot)) => drop(self.by_slot.insert((slot, name.clone()))),
            (true, _) | (false, NextSlot::Never) => {}
        }
        self.by_name.insert(name, schedule);
    }

    pub fn remove(&mut self, name: &Arc<str>) -> Option<Schedule> {
        let schedule = self.by_name.remove(name)?;
        self.unplanned.remove(name);
        if let NextSlot::Slot(slot) = schedule.next {
            self.by_slot.remove(&(slot, name.clone()));
        }
        Some(schedule)
    }
}
