//! A randomized fault-injection test: runs operator actions and faults in random order while clients send requests to
//! all nodes.
//!
//! ```text
//!  seed ─► actions ─► operator ──► cluster: nodes, disks, links, clocks ◄── clients ──► history
//!                        │                     ▲                                          │
//!                        └──► checks ──────────┘                            judge ◄───────┘
//! ```
//!
//! After each action, the test checks that a write commits if a majority is up, that no node stops unexpectedly, and
//! that every node can restart. At the end, [`check_guarantees`] validates the responses that the clients received.
//!
//! A seed determines the actions and the client requests, but not the timing between nodes. Bugs that the test has
//! found are kept as action lists in [`regressions`]. [`known`] verifies that the test detects previously fixed bugs.
//!
//! Clusters are mostly idle, so one process runs several seeds concurrently. It starts another seed only while the
//! machine is not overloaded.
//!
//! ```console
//! $ RAFTQ_SEED=17 cargo test --lib nemesis_finds_no_fault            # repeat one seed
//! $ RAFTQ_MINUTES=600 cargo test --lib nemesis_finds_no_fault        # run random seeds, then print a summary
//! ```

mod action;
mod checks;
mod client;
mod cluster;
mod known;
mod operator;
mod outputs;
mod regressions;
mod restarts;
mod roles;
mod summary;
mod timeouts;

use std::{
    cell::RefCell,
    iter,
    panic::AssertUnwindSafe,
    sync::{Mutex, atomic::Ordering},
    thread,
};

use futures::FutureExt;
use raftq_common::os::rlimit;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{runtime::Handle, task::JoinSet};

use self::{
    action::NemesisAction,
    client::{RandomClient, SharedState},
    cluster::NemesisCluster,
    summary::RunSummary,
    timeouts::{wait_for_capacity, within, within_unless_overloaded},
};
use super::*;

/// The default number of seeds, which is small enough for every test run.
const SEEDS: u64 = 5;
/// The number of concurrent seeds per CPU, unless `RAFTQ_AT_ONCE` sets the total.
const SEEDS_PER_CPU: usize = 3;
const CLIENTS: u64 = 3;
/// Far more than any run takes.
const RUN_MAX: Duration = Duration::from_secs(120);
const TICK: Duration = Duration::from_millis(100);
/// How often a shorter list of actions is tried before it is assumed not to reproduce the failure.
const TRIES: u64 = 2;

/// The parameters of one run.
#[derive(Clone, Copy, Debug)]
struct RunConfig {
    seed: u64,
    size: u64,
    level: FeatureLevel,
    /// Whether all nodes stop before the end.
    ends_with_outage: bool,
    /// Whether operators retry until their requests succeed. On a busy machine, their actions would otherwise often
    /// time out and have no effect.
    retries_actions: bool,
}

impl RunConfig {
    fn from_seed(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(!seed);
        let size = if rng.random_ratio(1, 4) { 1 } else { 3 };
        let level = if rng.random_ratio(1, 4) { FeatureLevel::OLDEST_SERVED } else { FeatureLevel::NEWEST };
        Self { seed, size, level, ends_with_outage: rng.random_ratio(1, 3), retries_actions: false }
    }
}

/// Generates the actions for a seed.
fn random_actions(seed: u64) -> Vec<NemesisAction> {
    let mut rng = StdRng::seed_from_u64(seed);
    (0..rng.random_range(5..16)).map(|_| NemesisAction::random(&mut rng)).collect()
}

/// Returns the number of client requests.
///
/// # Errors
/// A description of the failure and the actions that preceded it.
async fn run(config: RunConfig, actions: &[NemesisAction]) -> Result<usize, String> {
    let RunConfig { seed, size, level, ends_with_outage, retries_actions } = config;
    let transcript = RefCell::new(format!("{size} nodes of feature level {level}"));
    let note = |line: &str| *transcript.borrow_mut() += &format!("\n{line}");

    let mut cluster = NemesisCluster::bootstrapped(seed, size, level).await;
    let mut clients = JoinSet::new();
    cluster.retries_actions = retries_actions;
    let shared = cluster.shared.clone();

    let body = async {
        cluster.check_invariants().await?;
        cluster.set_retention().await?;
        clients.spawn(propose_ticks(cluster.shared.clone()));
        clients.spawn(roles::create_tokens(cluster.shared.clone()));
        for number in 0..CLIENTS {
            clients.spawn(RandomClient::new(seed, number, cluster.shared.clone()).run());
        }

        for action in actions {
            note(&format!("{action:?}"));
            let result = cluster.perform(*action).await?;
            note(&format!("    {result}"));
            cluster.check_invariants().await?;
        }

        if ends_with_outage {
            cluster.halt_all().await;
        }
        note("all nodes start");
        cluster.recover().await?;

        note("the clients finish");
        cluster.shared.is_over.store(true, Ordering::SeqCst);
        while let Some(joined) = clients.join_next().await {
            joined.map_err(|error| format!("a client failed: {error}"))?;
        }

        note("all nodes are read");
        cluster.record_final_state().await?;
        cluster.check_outputs().await?;
        let observations = cluster.shared.history.observations();
        raftq_checker::check_guarantees(&observations).map(|()| observations.waits.len())
    };

    // On a permanently overloaded machine, no timeout ever expires, so report where the run hangs.
    let is_overdue = || eprintln!("{}\nseed {seed} is still there: {}", transcript.borrow(), shared.progress());
    let outcome =
        match within_unless_overloaded(RUN_MAX, AssertUnwindSafe(Box::pin(body)).catch_unwind(), is_overdue).await {
            Some(Ok(outcome)) => outcome,
            Some(Err(_)) => Err("the run panicked; see the output above".to_owned()),
            None => Err("the run hangs".to_owned()),
        };

    clients.shutdown().await;
    // If a node hangs here, the failure is already known.
    within(RUN_MAX, cluster.halt_all()).await;

    let transcript = transcript.into_inner();
    if known::reverted_fix().is_some() {
        // This output helps to explain why an expected failure was not found.
        eprintln!("{transcript}");
    }
    outcome.map_err(|fault| format!("{transcript}\n{fault}"))
}

/// Proposes ticks to advance the queue's time, as the leader's background task does.
async fn propose_ticks(shared: SharedState) {
    while !shared.is_over.load(Ordering::SeqCst) {
        tokio::time::sleep(TICK).await;
        for leader in shared.nodes().into_iter().filter(Node::has_taken_over) {
            let hold_wall = leader.is_wall_clock_untrusted();
            drop(leader.propose(request(Command::Tick { hold_wall }), Instant::now() + TICK).await);
        }
    }
}

/// Runs a seed. If it finds a new kind of failure, shrinks the list of actions.
async fn run_seed(seed: u64, tally: &Mutex<RunSummary>) {
    let tally = || tally.lock().expect("no holder of this lock panics");
    wait_for_capacity().await;
    tally().begin(seed);

    let started_at = Instant::now();
    let outcome = run(RunConfig::from_seed(seed), &random_actions(seed)).await;
    let elapsed = started_at.elapsed();

    if let Err(fault) = &outcome {
        eprintln!("{fault}\nseed {seed} found this");
        let is_new = tally().is_new(fault);
        if is_new {
            let (actions, fault) = shrink(seed, random_actions(seed), fault.clone()).await;
            tally().report(format!("{fault}\nagain: RAFTQ_SEED={seed}, or in regressions.rs: ({seed}, &{actions:?})"));
        }
    }
    tally().end(seed, elapsed, outcome);
}

/// Removes actions as long as the failure still reproduces.
async fn shrink(seed: u64, mut actions: Vec<NemesisAction>, mut fault: String) -> (Vec<NemesisAction>, String) {
    for at in (0..actions.len()).rev() {
        let mut candidate = actions.clone();
        candidate.remove(at);
        for _ in 0..TRIES {
            if let Err(new_fault) = run(RunConfig::from_seed(seed), &candidate).await
                && summary::kind(&new_fault) == summary::kind(&fault)
            {
                (actions, fault) = (candidate, new_fault);
                break;
            }
        }
    }
    (actions, fault)
}

#[tokio::test(flavor = "multi_thread")]
async fn nemesis_finds_no_fault() {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    // Each node uses about 40 file descriptors.
    rlimit::raise_limit();

    let minutes = number("RAFTQ_MINUTES").map(|minutes| Duration::from_secs(minutes * 60));
    let seeds = match (number("RAFTQ_SEED"), minutes) {
        (first, Some(_)) => first.unwrap_or_else(|| rand::random::<u32>().into())..u64::MAX,
        (Some(seed), None) => seed..seed + number("RAFTQ_SEEDS").unwrap_or(1),
        (None, None) => 0..number("RAFTQ_SEEDS").unwrap_or(SEEDS),
    };

    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let concurrency = number("RAFTQ_AT_ONCE").map_or(SEEDS_PER_CPU * cores, |count| count as usize);
    let started_at = Instant::now();
    let is_watched = minutes.is_some() || number("RAFTQ_SEED").or(number("RAFTQ_SEEDS")).is_some();
    let tally = Mutex::new(RunSummary::new(is_watched));
    let seeds = Mutex::new(seeds.take_while(|_| minutes.is_none_or(|minutes| started_at.elapsed() < minutes)));
    let next = || seeds.lock().expect("no holder of this lock panics").next();

    let runtime = Handle::current();
    // Each run has a thread, so that checking one run's history does not delay the operators of other runs.
    let run_seeds = || iter::from_fn(next).for_each(|seed| runtime.block_on(run_seed(seed, &tally)));
    thread::scope(|scope| (0..concurrency).for_each(|_| drop(scope.spawn(run_seeds))));
    tally.into_inner().expect("no holder of this lock panics").conclude();
}
