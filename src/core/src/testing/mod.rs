//! A test harness for the state machine, with its rows in memory.
//!
//! After each entry, the harness checks the invariants and reloads the state from its rows. The reloaded state must
//! equal the original.

#[cfg(test)]
mod budget;
#[cfg(test)]
mod chunks;
#[cfg(test)]
mod cluster_limits;
#[cfg(test)]
mod leader;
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

use raftq_types::{
    applied::{ApplyResult, CommandResponse},
    command::{Command, CommandRequest, EntryClocks, IdempotencyKey, QueueEntry},
    feature_level::FeatureLevel,
    ids::{ClusterMs, Index, WallMs},
    job::LeaderTerm,
};

use crate::{
    commands::admin::restore::RestorePoint,
    state::{State, invariants},
};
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
pub struct TestReplica {
    pub state: State,
    pub rows: MemoryRows,
    pub index: Index,
    pub clocks: EntryClocks,
    pub leader_term: LeaderTerm,
}

impl Default for TestReplica {
    fn default() -> Self {
        let clocks = EntryClocks { cluster: ClusterMs(0), wall: WallMs(1_000_000) };
        let leader_term = LeaderTerm { term: 1, node: 1, incarnation: 1 };
        Self::at_level(FeatureLevel::NEWEST, clocks, leader_term)
    }
}

impl TestReplica {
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
        self.index.0 += 1;
        let entry = QueueEntry { clocks: self.clocks, leader_term: self.leader_term, requests };
        let applied = self.state.apply(&self.rows, self.index, &entry);
        self.store();
        applied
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

    pub fn advance(&mut self, ms: u64) {
        self.clocks.cluster.0 += ms;
        self.clocks.wall.0 += ms;
    }
}
