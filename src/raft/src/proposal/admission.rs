//! Decides which commands are accepted when the leader is overloaded, or when a majority of the disks is nearly full.
//! The decision depends on what a command stores ([`DiskClass`]). New jobs are rejected first, and a rejection never costs
//! a lease ([`super::renewal`]).

use std::collections::BTreeSet;

use raftq_types::command::{Command, LeaseItem, facts::DiskClass};

use crate::{options::RaftOptions, storage::DiskReserve};
use raftq_common::os::disk::DiskSpace;

/// The leader's view of the free space on a majority of the disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskState {
    #[default]
    Sufficient,
    /// New jobs and large payloads are rejected.
    Low,
    /// Only commands that add next to nothing are accepted.
    Full,
}

/// The free bytes on a node's disk, and the thresholds below which commands are rejected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FreeSpace {
    pub free: u64,
    /// New jobs are rejected if a majority of the disks has less free space than this.
    pub low: u64,
    /// Workers' results are also rejected if a majority of the disks has less free space than this.
    pub full: u64,
}

impl FreeSpace {
    pub fn from_disk(disk: DiskSpace, options: &RaftOptions) -> Self {
        // The size is unknown.
        if disk.total == 0 {
            return Self { free: disk.free, low: 0, full: 0 };
        }
        let reserve = options.disk_reserve.unwrap_or_else(|| DiskReserve::for_disk(disk.total));
        Self { free: disk.free, low: reserve.0, full: reserve.last_resort_bytes() }
    }

    pub fn state(self) -> DiskState {
        match self.free {
            free if free < self.full => DiskState::Full,
            free if free < self.low => DiskState::Low,
            _ => DiskState::Sufficient,
        }
    }
}

/// The lane of the [queue](super::queue) in which a command waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    Control,
    /// Waits among the control requests, but has capacity of its own.
    Renewal,
    Submission,
}

impl Lane {
    pub fn of(command: &Command) -> Self {
        let disk = command.facts().disk;
        match inner_command(command) {
            Command::Leases { items, .. }
                if disk == DiskClass::Negligible && items.iter().all(|item| item.action.renews_lease()) =>
            {
                Self::Renewal
            }
            // Behind a backlog, a worker would lose its slots, a schedule its run, and a failure hook its urgency.
            Command::Leases { .. } | Command::Schedule(_) | Command::Tell(_) => Self::Control,
            _ if disk == DiskClass::Large => Self::Submission,
            _ => Self::Control,
        }
    }
}

/// Returns whether a command is accepted in the given disk state. Can remove the claim that accompanies lease calls.
pub fn admit(space: DiskState, command: &mut Command) -> bool {
    match space {
        DiskState::Sufficient => true,
        DiskState::Low => command.facts().disk < DiskClass::Large,
        DiskState::Full => admit_to_full_disk(command),
    }
}

fn admit_to_full_disk(command: &mut Command) -> bool {
    match command {
        Command::As(_, command) | Command::Anonymous(command) => admit_to_full_disk(command),
        Command::Leases { items, claim } if !items.is_empty() => {
            // A worker whose accompanying claim receives nothing sends a separate claim, which reports the full disk.
            // The pool would conclude that its queues are empty, and a claim by ID needs a result for each ID.
            let needs_result = claim.as_ref().is_some_and(|claim| claim.pool || !claim.wanted.ids().is_empty());
            let is_accepted = !needs_result && fit_on_full_disk(items);
            if is_accepted {
                *claim = None;
            }
            is_accepted
        }
        _ => command.facts().disk == DiskClass::Negligible,
    }
}

/// A request is accepted or rejected as a whole, and a worker stops a job whose renewal it does not see succeed. Small
/// outcomes are therefore accepted if they share a request with the renewal of a job that is still running. They are
/// limited in number, because no further job starts.
fn fit_on_full_disk(items: &[LeaseItem]) -> bool {
    let final_calls = items.iter().filter(|item| item.action.ends_lease().is_some());
    let ending_leases: BTreeSet<_> = final_calls.map(|item| item.lease).collect();
    let keeps_job_running = items.iter().any(|item| item.action.renews_lease() && !ending_leases.contains(&item.lease));
    items.iter().all(|item| match item.action.disk_class() {
        DiskClass::Negligible => true,
        // A large touch can be repeated without end.
        DiskClass::Small => keeps_job_running && !item.action.renews_lease(),
        DiskClass::Large => false,
    })
}

/// Returns the command without its token and conditions.
pub(super) fn inner_command(command: &Command) -> &Command {
    match command {
        Command::Chunk { command, .. }
        | Command::IfVersion { command, .. }
        | Command::As(_, command)
        | Command::Anonymous(command) => inner_command(command),
        command => command,
    }
}

#[cfg(test)]
mod tests {
    use raftq_types::{
        command::{Claim, ClaimTarget, LeaseAction, ScheduleChange},
        ids::{JobId, LeaseId},
        job::Json,
        refusal::Refusal,
        workflow::{NewSteps, Signal},
    };

    use super::*;

    const LARGE_BYTES: usize = 100_000;

    fn value(bytes: usize) -> Option<Json> {
        Some(Json("1".repeat(bytes).into()))
    }

    fn touch(checkpoint_bytes: usize) -> LeaseAction {
        LeaseAction::Touch { log: Vec::new(), log_seq: None, progress: None, checkpoint: value(checkpoint_bytes) }
    }

    fn success(bytes: usize) -> LeaseAction {
        LeaseAction::Success { result: value(bytes), jobs: Vec::new(), atomic_children: false, report: Box::default() }
    }

    fn children() -> LeaseAction {
        LeaseAction::Record(NewSteps { steps: Vec::new(), jobs: vec![Err(Refusal::Aborted)] })
    }

    /// Each call is given with the number of its lease.
    fn leases<const N: usize>(calls: [(u64, LeaseAction); N], claim: Option<Claim>) -> Command {
        let items = calls.map(|(id, action)| LeaseItem { job: JobId(id), lease: LeaseId(id), action });
        Command::Anonymous(Box::new(Command::Leases { items: items.into(), claim }))
    }

    fn signal(bytes: usize) -> Command {
        Command::Signal { id: JobId(1), signal: Signal { name: "s".into(), value: value(bytes), key: None } }
    }

    #[test]
    fn small_disk_has_smaller_watermarks() {
        for (total_mb, free_mb, space) in [
            (100_000, 512, DiskState::Sufficient),
            (100_000, 511, DiskState::Low),
            (100_000, 127, DiskState::Full),
            (200, 150, DiskState::Sufficient),
            (2048, 255, DiskState::Low),
            (2048, 63, DiskState::Full),
            (200, 47, DiskState::Low),
            (200, 31, DiskState::Full),
            (0, 0, DiskState::Sufficient),
        ] {
            let disk = DiskSpace { free: free_mb << 20, total: total_mb << 20, files_left: None };
            assert_eq!(
                FreeSpace::from_disk(disk, &RaftOptions::default()).state(),
                space,
                "{free_mb} of {total_mb} MB"
            );
        }
    }

    #[test]
    fn only_new_job_data_waits_in_the_submission_lane() {
        let submit = Command::Submit { jobs: Vec::new(), atomic: false };
        for (command, lane) in [
            (submit.clone(), Lane::Submission),
            (Command::Anonymous(Box::new(submit)), Lane::Submission),
            (leases([(1, children())], None), Lane::Control),
            (leases([(1, touch(1)), (2, success(1))], None), Lane::Control),
            (leases([(1, touch(1))], None), Lane::Renewal),
            (Command::Tick { hold_wall: false }, Lane::Control),
            (Command::Schedule(ScheduleChange::Run { name: "s".into() }), Lane::Control),
        ] {
            assert_eq!(Lane::of(&command), lane, "{command:?}");
        }
    }

    #[test]
    fn admission_blocks_new_work_first_and_never_cleanup() {
        let delete = || Command::Delete { ids: Vec::new() };
        let pause = |paused| Command::Schedule(ScheduleChange::Pause { name: "s".into(), paused });
        for (command, low, full) in [
            (Command::Submit { jobs: Vec::new(), atomic: false }, false, false),
            (Command::Requeue { ids: Vec::new() }, true, false),
            (delete(), true, true),
            (
                Command::Chunk { command: Box::new(delete()), ids: Vec::new(), versions: Vec::new(), next: None },
                true,
                true,
            ),
            (Command::Schedule(ScheduleChange::Run { name: "s".into() }), false, false),
            (pause(true), true, true),
            (pause(false), true, true),
            (Command::Hold { ids: Vec::new(), reason: None }, true, true),
            (Command::Limit { name: "g".into(), max: Some(0) }, true, true),
            (Command::PauseWorker { id: "w".into(), paused: true }, true, true),
            (signal(1), true, false),
            (signal(LARGE_BYTES), false, false),
            (leases([(1, touch(1))], None), true, true),
            (leases([(1, touch(LARGE_BYTES)), (2, touch(1))], None), true, false),
            (leases([(1, success(1))], None), true, false),
            (leases([(1, success(LARGE_BYTES))], None), false, false),
            (leases([(1, touch(1)), (1, success(1))], None), true, false),
            (leases([(1, touch(1)), (2, success(1))], None), true, true),
            (leases([(1, touch(1)), (2, children())], None), false, false),
        ] {
            let accepts = |space| admit(space, &mut command.clone());
            assert!(accepts(DiskState::Sufficient));
            assert_eq!(accepts(DiskState::Low), low, "{command:?}");
            assert_eq!(accepts(DiskState::Full), full, "{command:?}");
        }
    }

    #[test]
    fn full_disk_accepts_renewal_without_its_claim() {
        let claim = Claim::of("w", ClaimTarget::Queues(vec!["q".into()]));
        let mut command = leases([(1, touch(1))], Some(claim.clone()));
        assert!(admit(DiskState::Full, &mut command));
        assert_eq!(command, leases([(1, touch(1))], None));

        assert!(!admit(DiskState::Full, &mut leases([], Some(claim.clone()))));
        assert!(!admit(DiskState::Full, &mut leases([(1, touch(1))], Some(Claim { pool: true, ..claim }))));
    }
}
