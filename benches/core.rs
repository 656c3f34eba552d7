//! Measures the cost of each command in the core, with few and with many live jobs. The cost must not depend on the
//! number of jobs.
//!
//! Only `apply` and `take_changes` are timed. Rows are stored in a map, so the results exclude disk I/O.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use raftq_core::{
    State,
    rows::{Row, RowKey, RowReader},
};
use raftq_types::{
    applied::{ClaimGrant, CommandResponse},
    command::{
        Claim, ClaimTarget, Command, CommandRequest, EntryClocks, FinishReport, LeaseAction, LeaseItem, LimitChange,
        PolicyChange, QueueEntry,
    },
    feature_level::FeatureLevel,
    ids::{ClusterMs, Index, WallMs},
    job::{Json, LeaderTerm, OpSpec, Payload, Spec},
    rate::Rate,
};

const LIVE: [usize; 3] = [1_000, 100_000, 1_000_000];
const TENANTS: usize = 100_000;
/// Jobs per entry while filling the queue.
const FILL: usize = 1_000;
/// The queue of the measured jobs. The other jobs are in a separate queue.
const MEASURED: &str = "measured";

/// A state, its rows, and the index of the last entry.
struct Engine {
    state: State,
    rows: Map,
    index: u64,
    background: Arc<Spec>,
    measured: Arc<Spec>,
}

#[derive(Default)]
struct Map(BTreeMap<RowKey, Row>);

impl RowReader for Map {
    fn get(&self, key: &RowKey) -> Option<Row> {
        self.0.get(key).cloned()
    }

    fn scan(&self, from: &RowKey, end: Option<&RowKey>, each: &mut dyn FnMut(RowKey, Row) -> bool) {
        let rows = self.0.range(from..).take_while(|(key, _)| from.scan_reaches(key, end));
        for (key, row) in rows {
            if !each(key.clone(), row.clone()) {
                return;
            }
        }
    }
}

impl Engine {
    fn with_live(live: usize) -> Self {
        let background = Arc::new(spec("background"));
        let measured = Arc::new(spec(MEASURED));
        let mut engine = Self { state: State::default(), rows: Map::default(), index: 0, background, measured };
        engine.state.set_level(FeatureLevel::NEWEST);
        // The default limit would leave no capacity for the measured jobs.
        let limit = PolicyChange { live_jobs_max: Some(2 * LIVE[2] as u64), ..PolicyChange::default() };
        engine.apply(Command::Policy(limit));
        for _ in 0..live / FILL {
            let jobs = vec![Ok(engine.background.clone()); FILL];
            engine.apply(Command::Submit { jobs, atomic: false });
        }
        engine
    }

    /// Applies one command in a separate entry, and returns the response and the elapsed time.
    fn apply(&mut self, command: Command) -> (CommandResponse, Duration) {
        self.index += 1;
        let clocks = EntryClocks { cluster: ClusterMs(self.index), wall: WallMs(1_800_000_000_000 + self.index) };
        let request = CommandRequest { principal: "bench".into(), key: None, command };
        let entry = QueueEntry {
            clocks,
            leader_term: LeaderTerm { term: 1, node: 1, incarnation: 1 },
            requests: vec![request],
        };

        let began = Instant::now();
        let mut applied = self.state.apply(&self.rows, Index(self.index), &entry);
        let changes = self.state.take_changes();
        let elapsed = began.elapsed();

        for id in changes.dropped_jobs {
            // The measured jobs have no other rows.
            for key in [RowKey::Ended(id), RowKey::Archived(id), RowKey::Spec(id), RowKey::Result(id, 0)] {
                self.rows.0.remove(&key);
            }
        }
        for (key, row) in changes.rows {
            match row {
                Some(row) => self.rows.0.insert(key, row),
                None => self.rows.0.remove(&key),
            };
        }
        (applied.answers.remove(0), elapsed)
    }

    fn submit(&mut self) -> Duration {
        let jobs = vec![Ok(self.measured.clone())];
        self.apply(Command::Submit { jobs, atomic: false }).1
    }

    fn claim(&mut self) -> (ClaimGrant, Duration) {
        let claim = Claim { start: true, ..Claim::of("bench", ClaimTarget::Queues(vec![MEASURED.into()])) };
        match self.apply(Command::Claim(claim)) {
            (CommandResponse::Claimed(mut claimed), took) => (claimed.remove(0).expect("a job was submitted"), took),
            (answer, _) => panic!("a claim answered {answer:?}"),
        }
    }

    /// Runs the two jobs that the rate allows, with an empty claim at each closed group, and then waits for the rate.
    fn run_period(&mut self) -> Duration {
        let empty = || Command::Claim(Claim::of("other", ClaimTarget::Queues(vec![MEASURED.into()])));
        let mut took = Duration::ZERO;
        for _ in 0..2 {
            let (held, claiming) = self.claim();
            took += claiming + self.apply(empty()).1 + self.lease(&held, success());
        }
        took += self.apply(empty()).1;
        self.index += 1_000;
        took + self.apply(Command::Tick { hold_wall: true }).1
    }

    /// Submits, claims and finishes [`FILL`] jobs, with one entry for each step.
    fn run_batch(&mut self) -> Duration {
        let jobs = vec![Ok(self.measured.clone()); FILL];
        let (_, submitting) = self.apply(Command::Submit { jobs, atomic: false });
        let wanted = ClaimTarget::Queues(vec![MEASURED.into()]);
        let claim = Claim { start: true, max: FILL as u32, ..Claim::of("bench", wanted) };
        let (CommandResponse::Claimed(grants), claiming) = self.apply(Command::Claim(claim)) else {
            panic!("the claim was rejected");
        };
        let finish = |grant: ClaimGrant| LeaseItem { job: grant.job, lease: grant.lease, action: success() };
        let items = grants.into_iter().flatten().map(finish).collect();
        submitting + claiming + self.apply(Command::Leases { items, claim: None }).1
    }

    /// Archives all finished jobs, or deletes them if `delete_after_ms` is set, and returns the duration of the tick.
    fn apply_retention(&mut self, delete_after_ms: Option<u64>) -> Duration {
        let archive_after_ms = Some(Some(0));
        let delete_after_ms = Some(delete_after_ms);
        self.apply(Command::Policy(PolicyChange { archive_after_ms, delete_after_ms, ..PolicyChange::default() }));
        let (_, took) = self.apply(Command::Tick { hold_wall: false });
        assert_eq!(self.state.next_deadline().wall, None, "one tick handles a batch");
        took
    }

    fn lease(&mut self, held: &ClaimGrant, action: LeaseAction) -> Duration {
        let item = LeaseItem { job: held.job, lease: held.lease, action };
        match self.apply(Command::Leases { items: vec![item], claim: None }) {
            (CommandResponse::Leases { results, .. }, took) if results[0].is_ok() => took,
            (answer, _) => panic!("a lease call answered {answer:?}"),
        }
    }
}

fn spec(queue: &str) -> Spec {
    let op = OpSpec::new("task", Payload::Text("x".repeat(200).into()));
    Spec { queue: queue.into(), ..Spec::of_ops(vec![op]) }
}

fn touch() -> LeaseAction {
    LeaseAction::Touch { log: Vec::new(), log_seq: None, progress: None, checkpoint: None }
}

fn success() -> LeaseAction {
    let report = Box::new(FinishReport::default());
    LeaseAction::Success { result: Some(Json("1".into())), jobs: Vec::new(), atomic_children: false, report }
}

/// Takes one job from submission to completion, and returns the duration of the measured command.
type Life = fn(&mut Engine) -> Duration;

/// Measures each command as part of a complete job lifecycle.
fn lives(criterion: &mut Criterion) {
    let verbs: [(&str, Life); 4] = [
        ("submit", |engine| {
            let elapsed = engine.submit();
            let (grant, _) = engine.claim();
            engine.lease(&grant, success());
            elapsed
        }),
        ("claim", |engine| {
            engine.submit();
            let (grant, elapsed) = engine.claim();
            engine.lease(&grant, success());
            elapsed
        }),
        ("touch", |engine| {
            engine.submit();
            let (grant, _) = engine.claim();
            let elapsed = engine.lease(&grant, touch());
            engine.lease(&grant, success());
            elapsed
        }),
        ("finish", |engine| {
            engine.submit();
            let (grant, _) = engine.claim();
            engine.lease(&grant, success())
        }),
    ];

    for live in LIVE {
        let mut engine = Engine::with_live(live);
        let mut group = criterion.benchmark_group("apply");
        group.sample_size(20).measurement_time(Duration::from_secs(2)).warm_up_time(Duration::from_millis(500));
        for (verb, life) in verbs {
            group.bench_function(BenchmarkId::new(verb, live), |bencher| {
                bencher.iter_custom(|lives| (0..lives).map(|_| life(&mut engine)).sum());
            });
        }
        group.finish();
    }
}

/// Compares the cost of running a batch of jobs with the cost of removing it again.
fn retention(criterion: &mut Criterion) {
    let cases: [(&str, Life); 3] = [
        ("run", |engine| {
            let elapsed = engine.run_batch();
            engine.apply_retention(Some(0));
            elapsed
        }),
        ("delete", |engine| {
            engine.run_batch();
            engine.apply_retention(Some(0))
        }),
        ("archive_then_delete", |engine| {
            engine.run_batch();
            engine.apply_retention(None) + engine.apply_retention(Some(0))
        }),
    ];

    let mut engine = Engine::with_live(LIVE[0]);
    let mut group = criterion.benchmark_group("retention");
    group.sample_size(20).measurement_time(Duration::from_secs(2)).warm_up_time(Duration::from_millis(500));
    group.throughput(Throughput::Elements(FILL as u64));
    for (name, life) in cases {
        group.bench_function(name, |bencher| {
            bencher.iter_custom(|batches| (0..batches).map(|_| life(&mut engine)).sum());
        });
    }
    group.finish();
}

/// Measures a claim and its finish in a fair queue whose jobs share two limit groups that close alternately. The cost
/// must not depend on the number of tenants.
fn tenants(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("two_shared_limits");
    group.sample_size(20).measurement_time(Duration::from_secs(2)).warm_up_time(Duration::from_millis(500));
    for tenants in [1, TENANTS] {
        let mut engine = Engine::with_live(0);
        engine.apply(Command::Fair { queue: MEASURED.into(), fair: true });
        let rate = Some(Rate { count: 2, per_ms: 1_000 });
        for (name, max, rate) in [("conn", Some(1), None), ("api", None, rate)] {
            let change = LimitChange { max: Some(max), rate: Some(rate), delay_ms: None };
            engine.apply(Command::EditLimit { name: name.into(), change });
        }

        let mut specs = (0..tenants).cycle().map(|tenant| {
            let limits = vec![("conn".into(), None), ("api".into(), None)];
            Ok(Arc::new(Spec { tenant: Some(tenant.to_string().into()), limits, ..spec(MEASURED) }))
        });
        for _ in 0..TENANTS / FILL {
            engine.apply(Command::Submit { jobs: specs.by_ref().take(FILL).collect(), atomic: false });
        }

        let mut run_period = || {
            engine.apply(Command::Submit { jobs: specs.by_ref().take(2).collect(), atomic: false });
            engine.run_period()
        };
        group.throughput(Throughput::Elements(2)).bench_function(BenchmarkId::from_parameter(tenants), |bencher| {
            bencher.iter_custom(|periods| (0..periods).map(|_| run_period()).sum());
        });
    }
    group.finish();
}

criterion_group!(benches, lives, retention, tenants);
criterion_main!(benches);
