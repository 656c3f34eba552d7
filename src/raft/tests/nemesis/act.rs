//! What operators do to a cluster, and what befalls it.

use rand::{Rng, rngs::StdRng, seq::IndexedRandom};

/// A number chooses one of the nodes (or backups) that there are at that moment, so an act means something also if
/// others before it are left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// A process dies. Of the state there is only what was flushed.
    Halt(usize),
    HaltAll,
    /// A process ends in order.
    Stop(usize),
    Start(usize),
    /// The same node, and a second later another one.
    Restart(usize),
    /// Starts a new node and adds it.
    Add,
    Promote(usize),
    Remove(usize),
    /// Replaces a member by a new node.
    Replace(usize),
    /// The operator takes a node for new that is a member, was one, or does not run.
    ReplaceBy(usize, usize),
    Transfer(usize),
    Snapshot(usize),
    Backup(usize),
    /// Restores a backup as a rehearsal, while the cluster goes on.
    Restore(usize),
    /// All requests and answers from one node to another are lost.
    Cut(usize, usize),
    /// The same in both directions, and for all other nodes.
    CutOff(usize),
    /// The network and the disks are as they should be again.
    Mend,
    /// A machine's wall clock is wrong by so many minutes.
    SetClock(usize, i64),
    /// Each write to the log takes so many milliseconds.
    SlowDisk(usize, u64),
    /// The disks of a majority stall together for this many milliseconds, as on shared storage.
    StallMajority(usize, u64),
    BreakDisk(usize),
    /// The leader hears that most disks are nearly full.
    FillDisks,
    /// A node of an older version starts again with this one.
    Upgrade(usize),
    /// Somebody submits a request of so many MiB.
    Large(usize),
    /// A command on this node writes this many MiB of output.
    LargeOutput(usize, usize),
    /// Nothing, for so many milliseconds.
    Rest(u64),
}

const HOUR: i64 = 60;
const DAY: i64 = 24 * HOUR;
const CLOCKS: [i64; 7] = [0, HOUR, -HOUR, 3 * DAY, -3 * DAY, 36_500 * DAY, -20_000 * DAY];

/// The last two are too large: just so, and as much as nodes once could write and not read.
const LARGE_MIB: [usize; 4] = [1, 8, 49, 70];
const OUTPUT_MIB: [usize; 3] = [1, 9, 24];
const STALL_MS: [u64; 3] = [500, 1_500, 3_000];
const SLOW_MS: [u64; 4] = [5, 50, 400, 1_000];

impl Act {
    pub fn draw(rng: &mut StdRng) -> Self {
        let (one, other) = (rng.random_range(0..12), rng.random_range(0..12));
        match rng.random_range(0..116) {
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
            81..85 => Self::Mend,
            85..92 => Self::SetClock(one, *CLOCKS.choose(rng).expect("there are some")),
            92..94 => Self::SlowDisk(one, *SLOW_MS.choose(rng).expect("there are some")),
            94..95 => Self::BreakDisk(one),
            95..96 => Self::FillDisks,
            96..98 => Self::Upgrade(one),
            98..100 => Self::Large(*LARGE_MIB.choose(rng).expect("there are some")),
            100..104 => Self::Rest(rng.random_range(100..3_000)),
            104..109 => Self::StallMajority(one, *STALL_MS.choose(rng).expect("there are some")),
            109..114 => Self::LargeOutput(one, *OUTPUT_MIB.choose(rng).expect("there are some")),
            _ => Self::ReplaceBy(one, other),
        }
    }
}
