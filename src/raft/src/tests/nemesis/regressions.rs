//! Regression cases from the randomized test: the seed and the shortest list of actions that reproduced each bug.

use super::{RunConfig, action::NemesisAction, run};

const REGRESSIONS: &[(u64, &[NemesisAction])] = &[
    // A leader that had just lost its majority waited forever for the new member to be committed.
    (112, &[NemesisAction::Halt(7), NemesisAction::Halt(11), NemesisAction::Replace(10)]),
    // A leader whose requests arrived, but whose responses were lost, prevented the election of a new leader.
    (1_363_604_351, &[NemesisAction::Cut(4, 8), NemesisAction::Cut(11, 0)]),
    // A leader of an older version that had just replaced itself raised the feature level beyond what it supported.
    (695, &[NemesisAction::Replace(3)]),
    // A leader that had replaced itself started another membership change, which Raft does not expect.
    (3_502_210_327, &[NemesisAction::Transfer(0), NemesisAction::Replace(0), NemesisAction::Add]),
    // A restarted node forgot the entries since its last flush, including revocations.
    (
        112,
        &[
            NemesisAction::Revoke(0),
            NemesisAction::Revoke(1),
            NemesisAction::Restart(2),
            NemesisAction::LosePower(0, 512),
            NemesisAction::DamageBlock(1, 60),
        ],
    ),
    // One wrong clock and the stale reading of a stopped node moved the time by three days, so retention deleted jobs.
    (
        3_143_368_609,
        &[
            NemesisAction::SetClock(10, 4320),
            NemesisAction::Start(9),
            NemesisAction::Upgrade(9),
            NemesisAction::Halt(7),
            NemesisAction::Transfer(3),
            NemesisAction::SetClock(6, 4320),
            NemesisAction::Replace(4),
        ],
    ),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nemesis_regressions_pass() {
    for (seed, actions) in REGRESSIONS {
        run(RunConfig::from_seed(*seed), actions).await.unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
    }
}
