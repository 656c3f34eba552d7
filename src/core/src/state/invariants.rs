//! Invariants that hold after every entry. Tests and the simulation check them after each step, and a node checks them
//! when it installs a snapshot.
//!
//! The indexes are recomputed from the live jobs and compared in full, which immediately detects a change that misses
//! an index.

use std::collections::BTreeMap;

use raftq_types::{
    ids::JobId,
    job::{Job, OpStatus, Status},
};

use crate::state::{InternedValues, State, dependencies::DependencyIndex, indexes::JobIndexes};

/// Checks all invariants.
///
/// # Panics
///
/// Panics if the state is inconsistent. The state is replicated, so this indicates a bug and never bad input.
pub fn check(state: &State) {
    let mut indexes = JobIndexes::default();
    for (id, job) in &state.live {
        assert_eq!(*id, job.id, "a live job stands under its id");
        check_job(state, job);
        indexes.insert(job);
    }
    indexes.take_changed();
    assert_eq!(indexes, state.indexes, "the order is that of the live jobs");

    check_shared(state);
    state.dependencies.check(&state.live);
    state.waits.check(&state.live);
    state.check_ready_index();
}

fn check_job(state: &State, job: &Job) {
    let id = job.id;
    let status = job.status();
    let counters = &state.counters;
    assert!(!status.is_final(), "job {id} is {} and still live", status.name());
    assert!(job.ended_at.time().is_none(), "job {id} is live and has an end");
    assert!(!job.archived, "job {id} is live and archived");
    assert!((1..=counters.last_job.0).contains(&id.0), "job {id} has an id that was never given");
    assert!(job.version <= counters.position.index, "job {id} changed in an entry that is yet to come");

    let leased_ops: Vec<&OpStatus> = job.ops.iter().map(|op| &op.status).filter(|op| op.lease().is_some()).collect();
    assert!(leased_ops.len() <= 1, "job {id} has {} leases", leased_ops.len());
    for lease in leased_ops.iter().filter_map(|op| op.lease()) {
        assert!(lease.id <= counters.last_lease, "job {id} has a lease that was never granted");
        assert!(
            lease.deadline.is_some() || lease.holder.leader_term.is_some(),
            "job {id} has a lease that never expires"
        );
        assert!(job.wait.status() == Status::Queued && job.reservation().is_none(), "job {id} has a lease and waits");
    }

    let current = job.current();
    let successes_first = job.ops[..current].iter().all(|op| op.status == OpStatus::Success);
    let rest_waits = job.ops[current + 1..].iter().all(|op| op.status == OpStatus::Queued);
    assert!(successes_first && rest_waits, "the ops of job {id} do not run in order");
}

fn check_shared(state: &State) {
    let mut fresh = InternedValues::default();
    for job in state.live.values() {
        fresh.intern_job(&mut Job::clone(job));
    }
    fresh.shapes.take_sharing();
    fresh.shapes.take_limited_changes();

    let same = fresh.shapes == state.shared.shapes && fresh.policies == state.shared.policies;
    assert!(same && fresh.words == state.shared.words, "shared values are counted as they are used");
    assert_eq!(fresh.bytes, state.shared.bytes, "the memory of the shared values is that of the live jobs");
}

impl DependencyIndex {
    fn check(&self, live: &BTreeMap<JobId, Box<Job>>) {
        let mut fresh = Self::default();
        for id in live.keys().filter(|id| !self.for_job(**id).is_empty()) {
            fresh.add(*id, self.for_job(*id).into());
            let job = &live[id];
            assert!(job.extras().waits, "job {id} has dependencies and does not say so");
            let open = self.for_job(*id).iter().any(|dep| dep.op as usize == job.current() && dep.is_pending());
            assert!(!open || job.status() != Status::Queued, "job {id} is ready while it waits");
        }
        assert!(self.has_same_index(&fresh), "dependents are those of the live jobs");
    }
}

impl State {
    /// Returns whether two replicas are equal. Ignores pending writes and the feature level, which is not a row.
    /// [`check`] verifies the interned values and the ready index.
    pub fn is_same(&self, other: &State) -> bool {
        // Destructure exhaustively so that no field is missed. Using `==` would require an always-equal wrapper type
        // for the level, which every command reads.
        let State {
            level: _,
            counters,
            live,
            indexes,
            ready: _,
            shared: _,
            keys,
            single_keys,
            ended_index,
            finished_counts,
            plain_jobs_from,
            drain,
            pool,
            settings,
            paused,
            limits,
            turns,
            paused_workers,
            paused_devices,
            gpu_pauses,
            halting,
            upgrade,
            workers,
            feasibility_scan,
            environments,
            schedules,
            owners,
            retention,
            totals,
            dependencies,
            deferred_children,
            waits,
            failure_command,
            notices,
            outboxes,
            access,
            faults,
            units: _,
            learned,
            live_rows,
            changes: _,
            last_entry_cost: _,
            #[cfg(test)]
                entry_rows: _,
        } = self;
        (counters, live, live_rows) == (&other.counters, &other.live, &other.live_rows)
            && (indexes, keys, single_keys) == (&other.indexes, &other.keys, &other.single_keys)
            && (ended_index, totals, dependencies) == (&other.ended_index, &other.totals, &other.dependencies)
            && (drain, pool, settings) == (&other.drain, &other.pool, &other.settings)
            && (paused, learned) == (&other.paused, &other.learned)
            && (limits, turns, paused_workers) == (&other.limits, &other.turns, &other.paused_workers)
            && finished_counts.agrees_with(&other.finished_counts)
            && (paused_devices, gpu_pauses) == (&other.paused_devices, &other.gpu_pauses)
            && (halting, upgrade, plain_jobs_from) == (&other.halting, &other.upgrade, &other.plain_jobs_from)
            && (deferred_children, failure_command, notices)
                == (&other.deferred_children, &other.failure_command, &other.notices)
            && (workers, feasibility_scan) == (&other.workers, &other.feasibility_scan)
            && (access, faults, waits) == (&other.access, &other.faults, &other.waits)
            && (owners, retention, outboxes) == (&other.owners, &other.retention, &other.outboxes)
            && (environments, schedules) == (&other.environments, &other.schedules)
    }
}
