//! Operator actions and injected faults.

use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

/// A number selects among the nodes (or backups) that exist at that time, so an action remains meaningful when earlier
/// actions are removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NemesisAction {
    /// Crashes a process. Only the flushed state survives.
    Halt(usize),
    HaltAll,
    /// Cuts a machine's power after this many bytes of a write to the log, and starts the node again.
    LosePower(usize, usize),
    /// Crashes a process, and damages the byte at this position of its last write to the log.
    DamageBlock(usize, u64),
    /// Creates and revokes a token. This node loses power as soon as it rejects the token, and starts again.
    Revoke(usize),
    /// Shuts down a process gracefully.
    Stop(usize),
    Start(usize),
    /// Crashes a process and starts it again.
    Restart(usize),
    /// Starts a new node and adds it.
    Add,
    Promote(usize),
    Remove(usize),
    /// Replaces a member with a new node.
    Replace(usize),
    /// The operator mistakes a current member, a former member or a stopped node for a new node.
    ReplaceBy(usize, usize),
    Transfer(usize),
    Snapshot(usize),
    Backup(usize),
    /// Rehearses a restore while the cluster keeps running.
    Restore(usize),
    /// Drops all requests and responses from one node to another.
    Cut(usize, usize),
    /// Drops messages in both directions between one node and all other nodes.
    CutOff(usize),
    /// Repairs the network and the disks.
    Heal,
    /// Offsets a machine's wall clock by this many minutes.
    SetClock(usize, i64),
    /// Delays each log write by this many milliseconds.
    SlowDisk(usize, u64),
    /// The disks of a majority stall together for this many milliseconds, as on shared storage.
    StallMajority(usize, u64),
    BreakDisk(usize),
    /// Makes the leader believe that most disks are nearly full.
    FillDisks,
    /// Restarts a node of an older version with the current version.
    Upgrade(usize),
    /// Submits a request of this many MiB.
    Large(usize),
    /// A command on this node writes this many MiB of output.
    LargeOutput(usize, usize),
    /// Does nothing for this many milliseconds.
    Idle(u64),
}

const HOUR: i64 = 60;
const DAY: i64 = 24 * HOUR;
const CLOCKS: [i64; 7] = [0, HOUR, -HOUR, 3 * DAY, -3 * DAY, 36_500 * DAY, -20_000 * DAY];

/// The last two sizes exceed the limit: one barely, and one by so much that older nodes could write but not read it.
const LARGE_MIB: [usize; 4] = [1, 8, 49, 70];
const OUTPUT_MIB: [usize; 3] = [1, 9, 24];
const TORN_BYTES: [usize; 4] = [0, 512, 4_096, 9_728];
const STALL_MS: [u64; 3] = [500, 1_500, 3_000];
const SLOW_MS: [u64; 4] = [5, 50, 400, 1_000];

impl NemesisAction {
    pub fn random(rng: &mut StdRng) -> Self {
        let one = rng.random_range(0..12);
        let other = rng.random_range(0..12);
        match rng.random_range(0..134) {
            0..12 => Self::Halt(one),
            12..14 => Self::HaltAll,
            14..17 => Self::Stop(one),
            17..31 => Self::Start(one),
            31..35 => Self::Restart(one),
            35..39 => Self::Add,
            39..44 => Self::Promote(one),
            44..48 => Self::Remove(one),
            48..56 => Self::Replace(one),
            56..64 => Self::Transfer(one),
            64..66 => Self::Snapshot(one),
            66..68 => Self::Backup(one),
            68..74 => Self::Restore(one),
            74..79 => Self::Cut(one, other),
            79..81 => Self::CutOff(one),
            81..85 => Self::Heal,
            85..92 => Self::SetClock(one, *CLOCKS.choose(rng).expect("the list is not empty")),
            92..94 => Self::SlowDisk(one, *SLOW_MS.choose(rng).expect("the list is not empty")),
            94..95 => Self::BreakDisk(one),
            95..96 => Self::FillDisks,
            96..98 => Self::Upgrade(one),
            98..100 => Self::Large(*LARGE_MIB.choose(rng).expect("the list is not empty")),
            100..104 => Self::Idle(rng.random_range(100..3_000)),
            104..109 => Self::StallMajority(one, *STALL_MS.choose(rng).expect("the list is not empty")),
            109..114 => Self::LargeOutput(one, *OUTPUT_MIB.choose(rng).expect("the list is not empty")),
            114..121 => Self::LosePower(one, *TORN_BYTES.choose(rng).expect("the list is not empty")),
            121..125 => Self::DamageBlock(one, rng.random_range(0..8_192)),
            125..132 => Self::Revoke(one),
            _ => Self::ReplaceBy(one, other),
        }
    }
}
