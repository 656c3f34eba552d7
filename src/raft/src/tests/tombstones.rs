//! Applies the same requests to a new store, and to one with ten times as many deleted and archived jobs as live ones.
//! Nothing is compacted, so every tombstone is still there. The cost of a request is the number of rows that it reads
//! and writes, plus the keys that RocksDB steps over.

use std::{cell::Cell, collections::BTreeMap};

use raftq_core::{
    State,
    rows::{Row, RowKey, RowReader},
    testing::apply_completely,
};
use raftq_types::{
    command::{Claim, ClaimTarget, EntryClocks, LeaseAction, LeaseItem, PolicyChange, QueueEntry},
    feature_level::FeatureLevel,
    ids::{ClusterMs, Index, WallMs},
    job::{Depends, FinalStatuses, JobRef, LeaderTerm, OnConflict},
};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use super::*;
use crate::storage::{Batch, Store};

/// The members of all groups in one round.
const JOBS: usize = 200;
const GROUPS: usize = 20;
const HISTORY_ROUNDS: usize = 10;
const DAY_MS: u64 = 86_400_000;

struct MeteredStore {
    state: State,
    store: Arc<Store>,
    index: u64,
    now_ms: u64,
    /// The name of the step that is being measured, and the cost of each step.
    step: &'static str,
    costs: BTreeMap<&'static str, u64>,
    _directory: TempDir,
}

struct CountedRows<'a> {
    rows: &'a dyn RowReader,
    count: Cell<u64>,
}

impl RowReader for CountedRows<'_> {
    fn get(&self, key: &RowKey) -> Option<Row> {
        self.count.update(|count| count + 1);
        self.rows.get(key)
    }

    fn scan(&self, from: &RowKey, end: Option<&RowKey>, visit: &mut dyn FnMut(RowKey, Row) -> bool) {
        self.count.update(|count| count + 1);
        self.rows.scan(from, end, &mut |key, row| {
            self.count.update(|count| count + 1);
            visit(key, row)
        });
    }
}

impl MeteredStore {
    fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let store = Arc::new(Store::open(directory.path(), rows::FAMILIES).unwrap());
        let mut state = State::default();
        state.set_level(FeatureLevel::NEWEST);
        Self { state, store, index: 0, now_ms: DAY_MS, step: "", costs: BTreeMap::new(), _directory: directory }
    }

    fn apply_once(&mut self, command: Command) -> CommandResponse {
        self.index += 1;
        self.now_ms += 1;
        let entry = QueueEntry {
            clocks: EntryClocks { cluster: ClusterMs(self.now_ms), wall: WallMs(self.now_ms) },
            leader_term: LeaderTerm { term: 1, node: 1, incarnation: 1 },
            requests: vec![request(command)],
        };
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut context = PerfContext::default();
        context.reset();

        let applying = rows::with_rows(&self.store, |rows| {
            let rows = CountedRows { rows, count: Cell::new(0) };
            (self.state.apply(&rows, Index(self.index), &entry), rows.count.get())
        });
        let (mut applied, reads) = applying.unwrap();
        let changes = self.state.take_changes();
        let mut batch = Batch::new();
        rows::put_changes(&changes, &self.store, &mut batch).unwrap();
        self.store.write(batch).unwrap();

        let skipped = context.metric(PerfMetric::InternalDeleteSkippedCount);
        *self.costs.entry(self.step).or_default() += reads + changes.rows.len() as u64 + skipped;
        applied.answers.remove(0)
    }

    /// Applies a command and all of its consequences.
    fn run(&mut self, step: &'static str, command: Command) -> CommandResponse {
        self.step = step;
        let response = apply_completely(command, |part| self.apply_once(part));
        while self.state.next_deadline().cluster == Some(ClusterMs(0)) {
            self.apply_once(tick().command);
        }
        response
    }

    fn submit(&mut self, step: &'static str, specs: impl Iterator<Item = Spec>) -> Vec<JobId> {
        let jobs = specs.map(|spec| Ok(Arc::new(spec))).collect();
        match self.run(step, Command::Submit { jobs, atomic: true }) {
            CommandResponse::Submitted(jobs) => jobs.into_iter().map(|job| job.expect("is accepted").id).collect(),
            other => panic!("no submission: {other:?}"),
        }
    }

    fn complete(&mut self, queue: &str, jobs: usize) {
        let claim = Claim { start: true, ..Claim::of("w", ClaimTarget::Queues(vec![queue.into()])) };
        for _ in 0..jobs {
            let CommandResponse::Claimed(grants) = self.run("claim", Command::Claim(claim.clone())) else {
                panic!("the claim is rejected")
            };
            let grant = grants[0].as_ref().expect("is granted");
            let result = Some(Json("1".into()));
            let action =
                LeaseAction::Success { result, jobs: Vec::new(), atomic_children: false, report: Box::default() };
            let items = vec![LeaseItem { job: grant.job, lease: grant.lease, action }];
            self.run("finish", Command::Leases { items, claim: None });
        }
    }

    fn set_retention(&mut self, step: &'static str, age_ms: Option<u64>) {
        let policy =
            PolicyChange { archive_after_ms: Some(age_ms), delete_after_ms: Some(age_ms), ..Default::default() };
        self.run(step, Command::Policy(policy));
    }

    fn wait(&mut self, step: &'static str, days: u64) {
        self.now_ms += days * DAY_MS;
        self.run(step, tick().command);
    }

    /// Runs groups of keyed jobs, each with a callback. Returns the members and the callbacks, which are still queued.
    fn run_members(&mut self, round: usize) -> (Vec<JobId>, Vec<JobId>) {
        let group = |number: usize| Arc::<str>::from(format!("group-{}-{round}", number % GROUPS));
        let spec_in = |queue: &str| Spec {
            queue: queue.into(),
            ..Spec::of_ops(vec![OpSpec::new("task", Payload::Args(Json("{}".into())))])
        };

        // The keys of all rounds interleave, so each one has deleted neighbors.
        let member = |number| Spec {
            unique: Some(format!("key-{number}-{round}").into()),
            on_conflict: Some(OnConflict::SkipSucceeded),
            name: Some(format!("name-{number}").into()),
            groups: [group(number)].into_iter().collect(),
            ..spec_in("members")
        };
        let callback = |number| {
            let mut spec = spec_in("callbacks");
            let accept = FinalStatuses { success: true, error: false, canceled: false };
            spec.ops[0].depends.push(Depends { on: JobRef::Group(group(number)), accept });
            spec
        };

        let members = self.submit("submit keyed jobs", (0..JOBS).map(member));
        let callbacks = self.submit("submit callbacks", (0..GROUPS).map(callback));
        self.complete("members", JOBS);
        assert_eq!(self.submit("submit succeeded keys", (0..JOBS).map(member)), members);
        (members, callbacks)
    }

    /// Retention deletes the jobs, but must spare the members until their callbacks have run.
    fn run_until_expired(&mut self, round: usize) {
        let (members, _) = self.run_members(round);
        self.set_retention("spare inputs", Some(DAY_MS));
        self.wait("spare inputs", 3);
        assert!(self.is_archived(members[0]));

        self.complete("callbacks", GROUPS);
        self.wait("expire jobs", 3);
        self.wait("expire batches", 30);
        assert!(!self.is_archived(members[0]));
        self.set_retention("expire jobs", None);
        self.run("idle tick", tick().command);
    }

    fn run_until_archived(&mut self, round: usize) -> Vec<JobId> {
        let (members, callbacks) = self.run_members(round);
        self.complete("callbacks", GROUPS);
        let ids = [members, callbacks].concat();
        self.run("archive", Command::Archive { ids: ids.clone() });
        ids
    }

    fn is_archived(&self, id: JobId) -> bool {
        rows::with_rows(&self.store, |rows| rows.get(&RowKey::Archived(id))).unwrap().is_some()
    }

    /// Returns the costs of `work` by step.
    fn measure(&mut self, work: impl FnOnce(&mut Self)) -> BTreeMap<&'static str, u64> {
        self.costs.clear();
        work(self);
        self.costs.clone()
    }
}

/// Compares the last of many rounds of `work` with the first.
#[track_caller]
fn assert_history_at_most_doubles_costs(metered: &mut MeteredStore, work: impl Fn(&mut MeteredStore, usize)) {
    let fresh = MeteredStore::new().measure(|metered| work(metered, 0));
    (0..HISTORY_ROUNDS).for_each(|round| work(metered, round));
    let aged = metered.measure(|metered| work(metered, HISTORY_ROUNDS));

    println!("{aged:?} instead of {fresh:?}");
    for (step, cost) in &aged {
        assert!(*cost <= 2 * fresh[step], "{step} costs {cost} instead of {}", fresh[step]);
    }
}

#[test]
fn requests_after_retention_cost_at_most_twice_as_much() {
    assert_history_at_most_doubles_costs(&mut MeteredStore::new(), MeteredStore::run_until_expired);
}

#[test]
fn requests_among_deleted_and_archived_jobs_cost_at_most_twice_as_much() {
    let mut metered = MeteredStore::new();
    for round in 0..HISTORY_ROUNDS {
        metered.run_until_archived(100 + round);
    }

    assert_history_at_most_doubles_costs(&mut metered, |metered, round| {
        let ids = metered.run_until_archived(round);
        metered.run("delete", Command::Delete { ids });
    });
}
