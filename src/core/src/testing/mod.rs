//! A test harness for the state machine, with its rows in memory.
//!
//! After each entry, the harness checks the invariants and reloads the state from its rows. The reloaded state must
//! equal the original.

#[cfg(test)]
mod any_budget;
#[cfg(test)]
mod budget;
#[cfg(test)]
mod chunks;
#[cfg(test)]
mod cluster_limits;
mod cost;
#[cfg(test)]
mod halting;
#[cfg(test)]
mod leader;
#[cfg(test)]
mod limit_groups;
#[cfg(test)]
mod lost_jobs;
mod memory;
#[cfg(test)]
mod memory_usage;
#[cfg(test)]
mod orphans;
#[cfg(test)]
mod placement_waits;
#[cfg(test)]
mod prefetch;
#[cfg(test)]
mod queue_retention;
#[cfg(test)]
mod request_limits;
#[cfg(test)]
mod reservation;
#[cfg(test)]
mod retention;
#[cfg(test)]
mod row_layout;
#[cfg(test)]
mod schedules;
#[cfg(test)]
mod script;
#[cfg(test)]
mod script_args;
#[cfg(test)]
mod tokens;
#[cfg(test)]
mod trace;
#[cfg(test)]
mod wait_text;

use raftq_types::{
    applied::{ApplyResult, CommandResponse},
    command::{Command, CommandRequest, EntryClocks, IdempotencyKey, QueueEntry},
    feature_level::FeatureLevel,
    ids::{ClusterMs, Index, WallMs},
    job::LeaderTerm,
};

use crate::{
    commands::admin::restore::RestorePoint,
    rows::RowChanges,
    state::{State, invariants},
    testing::cost::MeteredRows,
};
pub use cost::EntryCost;
pub use memory::MemoryRows;

/// Applies a command and then its postponed parts, as the leader does. `apply` applies one entry.
pub fn apply_completely(mut command: Command, mut apply: impl FnMut(Command) -> CommandResponse) -> CommandResponse {
    let mut latest = apply(command.clone());
    let mut response = latest.clone();
    while latest.is_partial() {
        command = command.remainder(&latest);
        latest = apply(command.clone());
        response = response.completed_by(latest.clone());
    }
    response
}

/// One replica.
#[derive(Clone)]
pub struct TestReplica {
    pub state: State,
    pub rows: MemoryRows,
    pub index: Index,
    pub clocks: EntryClocks,
    pub leader_term: LeaderTerm,
}

impl Default for TestReplica {
    fn default() -> Self {
        Self::with_level(FeatureLevel::NEWEST)
    }
}

impl TestReplica {
    pub fn with_level(level: FeatureLevel) -> Self {
        let clocks = EntryClocks { cluster: ClusterMs(0), wall: WallMs(1_000_000) };
        let leader_term = LeaderTerm { term: 1, node: 1, incarnation: 1 };
        Self::at_level(level, clocks, leader_term)
    }

    /// A replica at this feature level.
    pub fn at_level(level: FeatureLevel, clocks: EntryClocks, leader_term: LeaderTerm) -> Self {
        let mut state = State::default();
        state.set_level(level);
        Self { state, rows: MemoryRows::default(), index: Index(0), clocks, leader_term }
    }

    /// Applies an entry with one request.
    pub fn apply(&mut self, principal: &str, key: Option<IdempotencyKey>, command: Command) -> ApplyResult {
        self.apply_all(vec![CommandRequest { principal: principal.into(), key, command }])
    }

    pub fn apply_all(&mut self, requests: Vec<CommandRequest>) -> ApplyResult {
        let entry = QueueEntry { clocks: self.clocks, leader_term: self.leader_term, requests };
        let applied = self.apply_entry(&entry);
        self.store();
        applied
    }

    /// Applies an entry without storing its rows or checking anything.
    pub fn apply_entry(&mut self, entry: &QueueEntry) -> ApplyResult {
        self.begin_entry(entry);
        self.state.apply(&self.rows, self.index, entry)
    }

    /// Like [`Self::apply_entry`], and also returns the rows to store and the cost of all reads and writes.
    pub fn apply_entry_metered(&mut self, entry: &QueueEntry) -> (ApplyResult, RowChanges, EntryCost) {
        self.begin_entry(entry);
        let rows = MeteredRows::new(&self.rows);
        let applied = self.state.apply(&rows, self.index, entry);
        let changes = self.state.take_changes();
        let cost = rows.total_with(&changes);
        (applied, changes, cost)
    }

    fn begin_entry(&mut self, entry: &QueueEntry) {
        self.index.0 += 1;
        self.clocks = entry.clocks;
        self.leader_term = entry.leader_term;
    }

    /// Restores the state as a node does when it starts from a backup.
    pub fn restore(&mut self, restoration: &RestorePoint) -> u64 {
        self.index = restoration.index;
        let ended = self.state.restore(&self.rows, restoration);
        self.store();
        ended
    }

    /// Changes the state as a surviving node does in a recovery.
    pub fn recover(&mut self, restoration: &RestorePoint) {
        self.index = restoration.index;
        self.state.recover(&self.rows, restoration);
        self.store();
    }

    pub fn store(&mut self) {
        self.rows.store(self.state.take_changes());
        invariants::check(&self.state);
        let loaded = State::load(&self.rows);
        invariants::check(&loaded);
        assert!(loaded.is_same(&self.state), "loaded:\n{loaded:#?}\nlive:\n{:#?}", self.state);
    }

    /// Replaces the state with the state that a restart loads from the rows.
    pub fn restart(&mut self) {
        let level = self.state.level();
        self.state = State::load(&self.rows);
        self.state.set_level(level);
    }

    pub fn advance(&mut self, ms: u64) {
        self.clocks.cluster.0 += ms;
        self.clocks.wall.0 += ms;
    }
}
