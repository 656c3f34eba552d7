//! The counters that bound an entry's work below feature level 13, where [`crate::context::budget`] replaces them.

use raftq_types::limits;

use crate::context::ApplyContext;

pub struct EntryCounters {
    /// How many more jobs the entry can wake, hold or cancel as a consequence of other changes.
    wakes_left: usize,
    /// How many more times the entry can search for groups to evict.
    searches_left: usize,
}

impl Default for EntryCounters {
    fn default() -> Self {
        Self { wakes_left: limits::WAKES_CHUNK, searches_left: limits::GROUP_SEARCHES_CHUNK }
    }
}

impl ApplyContext<'_> {
    /// Like [`Self::has_budget`], for a work list that older feature levels also have.
    pub fn can_wake(&self) -> bool {
        if self.state.rules().entry_budget { self.has_budget() } else { self.legacy_counters.wakes_left > 0 }
    }

    pub fn count_wake(&mut self) {
        self.charge_visits(1);
        self.legacy_counters.wakes_left = self.legacy_counters.wakes_left.saturating_sub(1);
    }

    pub fn can_search_groups(&self) -> bool {
        self.state.rules().entry_budget || self.legacy_counters.searches_left > 0
    }

    pub fn count_group_search(&mut self, groups: usize) {
        self.charge_visits(groups);
        self.legacy_counters.searches_left = self.legacy_counters.searches_left.saturating_sub(1);
    }
}
