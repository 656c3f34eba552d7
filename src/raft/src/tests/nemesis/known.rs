//! Verifies that the randomized test detects known bugs. Each case disables one fix and expects the test to find the
//! bug, because a test that misses known bugs would also miss unknown bugs.
//!
//! The fix is disabled in a child process, so that other tests are unaffected.

use std::process::{Child, Command as Process, Stdio};

use futures::future::join_all;

use super::{super::*, Setting, action::Act, run};
use crate::reverted_fixes::{self, Repair};

struct Known {
    without: Repair,
    /// The initial number of nodes.
    size: u64,
    acts: &'static [Act],
    /// The failure message must contain one of these strings.
    signs: &'static [&'static str],
}

const HOUR: i64 = 60;
const THREE_DAYS: i64 = 3 * 24 * HOUR;
static KNOWN: [Known; 6] = [
    // A 70 MiB request was written, but no node could read it back, even after a restart.
    Known {
        without: Repair::LimitOfRequests,
        size: 3,
        acts: &[Act::Large(70), Act::Restart(0)],
        signs: &["stopped", "does not start", "no write commits"],
    },
    // Node 4 joins while node 2 is down. Node 1 then crashes, and node 2 denies its vote to the unknown node.
    Known {
        without: Repair::VotesForNewMembers,
        size: 3,
        acts: &[Act::Halt(1), Act::Replace(2), Act::Halt(0), Act::Start(1)],
        signs: &["no write commits"],
    },
    // Two restores of a backup issued the same job ID and lease ID.
    Known {
        without: Repair::NumbersOfRestores,
        size: 3,
        acts: &[Act::Restore(0), Act::Restore(0)],
        signs: &["was given twice"],
    },
    // Of two clocks, the one that was ahead was trusted, so jobs ran early.
    Known {
        without: Repair::ClocksOfSilentMembers,
        size: 3,
        acts: &[Act::Transfer(0), Act::SetClock(0, HOUR), Act::Halt(1), Act::Rest(5_000)],
        signs: &["P10"],
    },
    // Results stamped by a leader whose clock was behind were deleted by the next leader.
    Known {
        without: Repair::StampsOfWrongClocks,
        size: 3,
        acts: &[Act::Transfer(0), Act::SetClock(0, -THREE_DAYS), Act::Rest(2_000), Act::Transfer(1), Act::Rest(3_000)],
        signs: &["is gone"],
    },
    // A leader stopped accepting writes after a request to transfer leadership to a learner.
    Known {
        without: Repair::TransfersToVoters,
        size: 1,
        acts: &[Act::Add, Act::Transfer(1)],
        signs: &["no write commits", "stopped"],
    },
];

/// On a busy machine, operator actions can time out and have no effect.
const TRIES: usize = 3;

impl Known {
    /// Other tests use lower seeds, so the addresses do not collide.
    async fn play(&self, seed: u64) -> Result<usize, String> {
        let level = FeatureLevel::NEWEST;
        run(Setting { seed, size: self.size, level, ends_dark: false, insists: true }, self.acts).await
    }

    fn play_without(&self) -> Child {
        Process::new(std::env::current_exe().expect("this test"))
            .args(["--exact", "raft::tests::nemesis::known::life_without_a_repair", "--nocapture"])
            .env(reverted_fixes::VARIABLE, format!("{:?}", self.without))
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("starts")
    }
}

/// The child process, which fails unless the bug is detected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn life_without_a_repair() {
    let Some(undone) = Repair::undone() else { return };
    let known = KNOWN.iter().find(|known| known.without == undone).expect("each repair has its acts");
    for _ in 0..TRIES {
        let outcome = known.play(0x8000).await;
        if outcome.as_ref().is_err_and(|fault| known.signs.iter().any(|sign| fault.contains(sign))) {
            return;
        }
        eprintln!("{outcome:?}");
    }
    panic!("{undone:?} is undone, and the search does not find it");
}

#[test]
fn nemesis_finds_known_faults_again_without_their_repairs() {
    let lives: Vec<Child> = KNOWN.iter().map(Known::play_without).collect();
    for (known, life) in KNOWN.iter().zip(lives) {
        let ended = life.wait_with_output().expect("ends");
        assert!(ended.status.success(), "{:?}: {}", known.without, String::from_utf8_lossy(&ended.stderr));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nemesis_finds_no_known_fault_where_all_is_repaired() {
    if Repair::undone().is_some() {
        return;
    }
    let found = join_all((0x4000..).zip(&KNOWN).map(|(seed, known)| known.play(seed))).await;
    for (known, outcome) in KNOWN.iter().zip(found) {
        outcome.unwrap_or_else(|fault| panic!("{:?}: {fault}", known.without));
    }
}
