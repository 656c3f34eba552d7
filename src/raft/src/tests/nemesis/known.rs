//! Verifies that the randomized test detects known bugs. Each case disables one fix and expects the test to find the
//! bug, because a test that misses known bugs would also miss unknown bugs.
//!
//! The fix is disabled in a child process, so that other tests are unaffected.

use std::process::{Child, Stdio};

use futures::future::join_all;

use super::{super::*, RunConfig, action::NemesisAction, run};
use crate::reverted_fixes::{self, BugFix};

struct KnownBug {
    without: BugFix,
    /// The initial number of nodes.
    size: u64,
    acts: &'static [NemesisAction],
    /// The failure message must contain one of these strings.
    signs: &'static [&'static str],
}

const HOUR: i64 = 60;
const THREE_DAYS: i64 = 3 * 24 * HOUR;
static KNOWN_BUGS: [KnownBug; 5] = [
    // A 70 MiB request was written, but no node could read it back, even after a restart.
    KnownBug {
        without: BugFix::LimitOfRequests,
        size: 3,
        acts: &[NemesisAction::Large(70), NemesisAction::Restart(0)],
        signs: &["stopped", "does not start", "no write commits"],
    },
    // Node 4 joins while node 2 is down. Node 1 then crashes, and node 2 denies its vote to the unknown node.
    KnownBug {
        without: BugFix::VotesForNewMembers,
        size: 3,
        acts: &[NemesisAction::Halt(1), NemesisAction::Replace(2), NemesisAction::Halt(0), NemesisAction::Start(1)],
        signs: &["no write commits"],
    },
    // Two restores of a backup issued the same job ID and lease ID.
    KnownBug {
        without: BugFix::NumbersOfRestores,
        size: 3,
        acts: &[NemesisAction::Restore(0), NemesisAction::Restore(0)],
        signs: &["was given twice"],
    },
    // Of two clocks, the one that was ahead was trusted, so jobs ran early.
    KnownBug {
        without: BugFix::ClocksOfSilentMembers,
        size: 3,
        acts: &[
            NemesisAction::Transfer(0),
            NemesisAction::SetClock(0, HOUR),
            NemesisAction::Halt(1),
            NemesisAction::Rest(5_000),
        ],
        signs: &["P10"],
    },
    // Results stamped by a leader whose clock was behind were deleted by the next leader.
    KnownBug {
        without: BugFix::StampsOfWrongClocks,
        size: 3,
        acts: &[
            NemesisAction::Transfer(0),
            NemesisAction::SetClock(0, -THREE_DAYS),
            NemesisAction::Rest(2_000),
            NemesisAction::Transfer(1),
            NemesisAction::Rest(3_000),
        ],
        signs: &["is gone"],
    },
];

/// On a busy machine, operator actions can time out and have no effect.
const TRIES: usize = 3;

impl KnownBug {
    /// Other tests use lower seeds, so the addresses do not collide.
    async fn reproduce(&self, seed: u64) -> Result<usize, String> {
        let level = FeatureLevel::NEWEST;
        run(RunConfig { seed, size: self.size, level, ends_dark: false, insists: true }, self.acts).await
    }

    fn spawn_without_fix(&self) -> Child {
        crate::tests::rerun_test(module_path!(), "life_without_a_repair")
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
    let Some(undone) = BugFix::disabled() else { return };
    let known = KNOWN_BUGS.iter().find(|known| known.without == undone).expect("each repair has its acts");
    for _ in 0..TRIES {
        let outcome = known.reproduce(0x8000).await;
        if outcome.as_ref().is_err_and(|fault| known.signs.iter().any(|sign| fault.contains(sign))) {
            return;
        }
        eprintln!("{outcome:?}");
    }
    panic!("{undone:?} is undone, and the search does not find it");
}

#[test]
fn nemesis_detects_known_bugs_with_fixes_reverted() {
    let lives: Vec<Child> = KNOWN_BUGS.iter().map(KnownBug::spawn_without_fix).collect();
    for (known, life) in KNOWN_BUGS.iter().zip(lives) {
        let ended = life.wait_with_output().expect("ends");
        assert!(ended.status.success(), "{:?}: {}", known.without, String::from_utf8_lossy(&ended.stderr));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nemesis_detects_no_known_bug_with_fixes_applied() {
    if BugFix::disabled().is_some() {
        return;
    }
    let found = join_all((0x4000..).zip(&KNOWN_BUGS).map(|(seed, known)| known.reproduce(seed))).await;
    for (known, outcome) in KNOWN_BUGS.iter().zip(found) {
        outcome.unwrap_or_else(|fault| panic!("{:?}: {fault}", known.without));
    }
}
