//! The scenarios of bugs that were fixed. They must pass today, and fail without their fixes, because a test that
//! misses known bugs would also miss unknown bugs.
//!
//! `tests/system/reverted-fixes/check` reverts each fix in a copy of the source, and runs this test there.

use futures::future::join_all;

use super::{super::*, RunConfig, action::NemesisAction, run};

struct KnownBug {
    /// The name of the patch that reverts the fix.
    patch: &'static str,
    /// The initial number of nodes.
    size: u64,
    actions: &'static [NemesisAction],
    /// The failure message must contain one of these strings.
    signs: &'static [&'static str],
}

const HOUR: i64 = 60;
const THREE_DAYS: i64 = 3 * 24 * HOUR;
static KNOWN_BUGS: [KnownBug; 5] = [
    // A 70 MiB request was written, but no node could read it back, even after a restart.
    KnownBug {
        patch: "request-size-limit",
        size: 3,
        actions: &[NemesisAction::Large(70), NemesisAction::Restart(0)],
        signs: &["stopped", "does not start", "no write commits"],
    },
    // Node 4 joins while node 2 is down. Node 1 then crashes, and node 2 denies its vote to the unknown node.
    KnownBug {
        patch: "votes-for-new-members",
        size: 3,
        actions: &[NemesisAction::Halt(1), NemesisAction::Replace(2), NemesisAction::Halt(0), NemesisAction::Start(1)],
        signs: &["no write commits"],
    },
    // Two restores of a backup issued the same job ID and lease ID.
    KnownBug {
        patch: "unique-ids-after-restore",
        size: 3,
        actions: &[NemesisAction::Restore(0), NemesisAction::Restore(0)],
        signs: &["was given twice"],
    },
    // Of two clocks, the one that was ahead was trusted, so jobs ran early.
    KnownBug {
        patch: "clocks-of-silent-members",
        size: 3,
        actions: &[
            NemesisAction::Transfer(0),
            NemesisAction::SetClock(0, HOUR),
            NemesisAction::Halt(1),
            NemesisAction::Idle(5_000),
        ],
        signs: &["P10"],
    },
    // Results stamped by a leader whose clock was behind were deleted by the next leader.
    KnownBug {
        patch: "agreed-timestamps",
        size: 3,
        actions: &[
            NemesisAction::Transfer(0),
            NemesisAction::SetClock(0, -THREE_DAYS),
            NemesisAction::Idle(2_000),
            NemesisAction::Transfer(1),
            NemesisAction::Idle(3_000),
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
        run(RunConfig { seed, size: self.size, level, ends_with_outage: false, retries_actions: true }, self.actions)
            .await
    }

    async fn assert_detected(&self) {
        for _ in 0..TRIES {
            let outcome = self.reproduce(0x8000).await;
            eprintln!("{outcome:?}");
            if outcome.is_err_and(|fault| self.signs.iter().any(|sign| fault.contains(sign))) {
                return;
            }
        }
        panic!("{}: the scenario did not detect the bug", self.patch);
    }
}

/// The name of the patch that was applied to this build, if any.
pub fn reverted_fix() -> Option<String> {
    std::env::var("RAFTQ_REVERTED_FIX").ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nemesis_detects_known_bug_only_if_its_fix_is_reverted() {
    if let Some(patch) = reverted_fix() {
        let bug = KNOWN_BUGS.iter().find(|bug| bug.patch == patch).expect("each patch has a scenario");
        return bug.assert_detected().await;
    }

    let outcomes = join_all((0x4000..).zip(&KNOWN_BUGS).map(|(seed, bug)| bug.reproduce(seed))).await;
    for (bug, outcome) in KNOWN_BUGS.iter().zip(outcomes) {
        outcome.unwrap_or_else(|fault| panic!("{}: {fault}", bug.patch));
    }
}
