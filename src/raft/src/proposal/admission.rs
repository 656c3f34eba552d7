//! Decides which commands are accepted when the leader is overloaded, or when a majority of the disks is nearly full.
//! New jobs are rejected first. Commands that free space are always accepted.

use raftq_types::command::{Command, ScheduleChange};

use crate::options::RaftOptions;
use raftq_common::os::disk::DiskSpace;

/// The limits apply in full to disks of at least this size. A smaller disk has proportionally lower limits, because it
/// might otherwise never accept a job.
const FULL_SIZE_MB: u64 = 4096;
/// The size of a log file. A node exits if it cannot allocate the next file, so the limits are never lower than two
/// files (full) and three files (low).
const LOG_FILE_BYTES: u64 = 16 << 20;

/// The leader's view of the free space on a majority of the disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskState {
    #[default]
    Sufficient,
    /// New jobs are rejected.
    Low,
    /// Only commands that free space, or hold back work, are accepted.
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
        let share = |watermark: u64, files: u64| match disk.total {
            // The size is unknown.
            0 => 0,
            total => (watermark / FULL_SIZE_MB * (total >> 20).min(FULL_SIZE_MB)).max(files * LOG_FILE_BYTES),
        };
        Self { free: disk.free, low: share(options.space_low_bytes, 3), full: share(options.space_full_bytes, 2) }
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
    Submission,
}

impl Lane {
    pub fn of(command: &Command) -> Self {
        match unwrap(command) {
            // A schedule would miss its run.
            Command::Schedule(_) => Self::Control,
            command if adds_job_data(command) => Self::Submission,
            _ => Self::Control,
        }
    }
}

/// Whether a command is accepted in the given disk state.
pub fn accepts(space: DiskState, command: &Command) -> bool {
    match space {
        DiskState::Sufficient => true,
        DiskState::Low => !adds_job_data(unwrap(command)),
        DiskState::Full => frees_space_or_holds_work(unwrap(command)),
    }
}

/// Returns the command without its token and conditions.
fn unwrap(command: &Command) -> &Command {
    match command {
        Command::Chunk { command, .. }
        | Command::IfVersion { command, .. }
        | Command::As(_, command)
        | Command::Anonymous(command) => unwrap(command),
        command => command,
    }
}

/// Whether a command creates jobs or makes jobs larger. A schedule whose command is rejected stays unchanged, and its
/// runs are treated as missed.
fn adds_job_data(command: &Command) -> bool {
    match command {
        Command::Submit { .. }
        | Command::SubmitOnce { .. }
        | Command::SubmitAgain { .. }
        | Command::Edit { .. }
        | Command::EditNeeds { .. } => true,
        Command::Schedule(_) => !frees_space_or_holds_work(command),
        _ => false,
    }
}

fn frees_space_or_holds_work(command: &Command) -> bool {
    matches!(
        command,
        Command::Tick { .. }
            | Command::Delete { .. }
            | Command::Cancel { .. }
            | Command::EndBatch { .. }
            | Command::Drain { .. }
            | Command::Pause { .. }
            | Command::PauseFor { .. }
            | Command::Pool(_)
            | Command::Policy(_)
            | Command::Forget { .. }
            | Command::ForgetQueue { .. }
            | Command::Token(_)
            | Command::AuthMode(_)
            | Command::Schedule(ScheduleChange::Remove { .. } | ScheduleChange::Pause { paused: true, .. })
    )
}

#[cfg(test)]
mod tests {
    use super::*;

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
            (Command::Leases { items: Vec::new(), claim: None }, Lane::Control),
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
            (Command::Kick { ids: Vec::new() }, true, false),
            (delete(), true, true),
            (
                Command::Chunk { command: Box::new(delete()), ids: Vec::new(), versions: Vec::new(), next: None },
                true,
                true,
            ),
            (Command::Schedule(ScheduleChange::Run { name: "s".into() }), false, false),
            (pause(true), true, true),
            (pause(false), false, false),
        ] {
            assert!(accepts(DiskState::Sufficient, &command));
            assert_eq!(
                (accepts(DiskState::Low, &command), accepts(DiskState::Full, &command)),
                (low, full),
                "{command:?}"
            );
        }
    }
}
