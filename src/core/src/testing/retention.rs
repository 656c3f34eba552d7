//! Tests the throughput and the cost of retention.

use std::{cell::Cell, sync::Arc};

use raftq_types::{
    applied::{CommandResponse, Effect},
    command::{Claim, ClaimTarget, Command, CommandRequest, JobEdit, LeaseAction, LeaseItem, PolicyChange, QueueEntry},
    feature_level::FeatureLevel,
    ids::JobId,
    job::{Json, OpSpec, Payload, Spec},
};

use crate::{
    rows::{Row, RowKey, RowReader},
    testing::{MemoryRows, TestReplica},
};

const JOBS_PER_CLAIM: usize = 1_000;

/// A replica that counts its row accesses, and skips the checks whose cost depends on the number of jobs.
struct MeteredReplica {
    replica: TestReplica,
    cost: Cost,
}

#[derive(Clone, Copy, Debug, Default)]
struct Cost {
    /// Point reads and the starts of scans.
    seeks: usize,
    decoded_rows: usize,
    /// Written and deleted rows, without the rows that are dropped with their job.
    writes: usize,
}

struct CountingRows<'a> {
    rows: &'a MemoryRows,
    seeks: Cell<usize>,
    decoded_rows: Cell<usize>,
}

#[test]
fn finish_thousands_of_jobs_per_entry_levels_off_job_count() {
    let counts_after_ticks = |level, ticks| -> Vec<u64> {
        let mut replica = MeteredReplica::new(level, 0, Some(0));
        let round = |_| {
            replica.run_jobs(&spec(), 3_000);
            replica.tick_after(30);
            replica.replica.state.ended_count()
        };
        (0..ticks).map(round).collect()
    };

    let counts = counts_after_ticks(FeatureLevel::NEWEST, 16);
    assert!(counts.iter().all(|count| *count <= 9_000), "{counts:?}");
    assert!(counts[15] <= counts[14] + 50, "{counts:?}");

    assert_eq!(counts_after_ticks(FeatureLevel(11), 2), [3_000 - 256, 2 * (3_000 - 256)]);
}

#[test]
fn tick_with_old_backlog_and_idle_queue_takes_small_steps() {
    let mut replica = MeteredReplica::new(FeatureLevel::NEWEST, 0, Some(0));
    replica.run_jobs(&spec(), 5_000);
    replica.tick_after(600_000);
    assert_eq!(replica.replica.state.ended_count(), 5_000 - 1_024);
}

#[test]
fn delete_due_jobs_reads_spans_and_skips_archive() {
    for spec in [spec(), Spec { groups: ["nightly".into()].into(), name: Some("report".into()), ..spec() }] {
        let mut replica = MeteredReplica::new(FeatureLevel::NEWEST, 10, Some(10));
        replica.run_jobs(&spec, 1_000);
        let cost = replica.apply_retention_after(11);
        assert_eq!(replica.replica.state.ended_count(), 0);
        assert!(cost.seeks < 150, "{cost:?}");
        assert!(cost.writes < 100 + 2_000 * spec.groups.len(), "{cost:?}");
        assert!(cost.decoded_rows < 2_200 + 2_000 * spec.groups.len(), "{cost:?}");
        replica.assert_no_job_rows();
    }
}

#[test]
fn delete_plain_jobs_reads_one_job_per_span() {
    let mut replica = MeteredReplica::new(FeatureLevel::NEWEST, 10, Some(10));
    replica.run_jobs(&spec(), 1_000);
    let cost = replica.apply_retention_after(11);
    assert!(cost.decoded_rows < 150, "{cost:?}");
    replica.assert_no_job_rows();
}

#[test]
fn delete_mixed_span_reports_each_job_in_its_own_queue() {
    for archive_after_ms in [100, 1_000] {
        let mut replica = MeteredReplica::new(FeatureLevel::NEWEST, archive_after_ms, Some(1_000));
        let plain = (0..6).map(|number| Spec { queue: format!("queue-{number}").into(), ..spec() });
        let others = [Spec { name: Some("report".into()), ..spec() }, Spec { unique: Some("key".into()), ..spec() }];
        let specs: Vec<Spec> = plain.chain(others).cycle().take(80).collect();

        for spec in &specs {
            replica.run_jobs(spec, 1);
            replica.replica.advance(1);
        }

        replica.apply_retention_after(101);
        replica.replica.advance(1_000);
        let effects = replica.replica.apply("", None, Command::Tick { hold_wall: false }).effects;

        assert_eq!(effects.len(), specs.len());
        for (id, spec) in (1..).zip(specs) {
            assert!(effects.contains(&Effect::Removed { job: JobId(id), queue: spec.queue }), "job {id}");
        }
        replica.assert_no_job_rows();
    }
}

#[test]
fn delete_jobs_from_before_upgrade_removes_their_names() {
    let mut replica = MeteredReplica::new(FeatureLevel(11), 10, Some(10));
    replica.run_jobs(&Spec { name: Some("report".into()), ..spec() }, 100);
    replica.replica.state.set_level(FeatureLevel::NEWEST);
    replica.run_jobs(&spec(), 100);
    replica.apply_retention_after(11);
    replica.assert_no_job_rows();
}

#[test]
fn delete_job_that_an_edit_named_removes_its_name() {
    let mut replica = MeteredReplica::new(FeatureLevel::NEWEST, 10, Some(10));
    replica.apply(Command::Submit { jobs: vec![Ok(Arc::new(spec()))], atomic: false });

    let edit = JobEdit { spec: Ok(Some(Arc::new(Spec { name: Some("report".into()), ..spec() }))), read_at: None };
    replica.apply(Command::Edit { id: JobId(1), edit: Box::new(edit) });
    assert!(replica.replica.rows.get(&RowKey::NotPlain(0)).is_some());

    replica.run_jobs(&spec(), 1);
    replica.apply_retention_after(11);
    replica.assert_no_job_rows();
}

#[test]
fn jobs_that_finish_every_millisecond_share_their_ticks() {
    let mut replica = MeteredReplica::new(FeatureLevel::NEWEST, 0, Some(0));

    let mut ticks = 0;
    for _ in 0..1_000 {
        replica.run_jobs(&spec(), 1);
        replica.replica.advance(1);
        if replica.is_tick_due() {
            replica.tick_after(0);
            ticks += 1;
        }
    }

    assert_eq!(ticks, 4);
    assert_eq!(replica.replica.state.ended_count(), 0);
}

#[test]
fn archive_and_later_delete_jobs_reads_spans() {
    let mut replica = MeteredReplica::new(FeatureLevel::NEWEST, 10, Some(1_000));
    replica.run_jobs(&spec(), 1_000);
    let archiving = replica.apply_retention_after(11);
    assert_eq!(replica.replica.state.counters().archived, 1_000);
    let deleting = replica.apply_retention_after(1_000);
    assert_eq!(replica.replica.state.ended_count(), 0);
    assert!(archiving.seeks < 100, "{archiving:?} {deleting:?}");
    assert!(deleting.seeks < 150, "{archiving:?} {deleting:?}");
}

#[test]
fn tick_with_large_jobs_stops_at_byte_limit() {
    let mut replica = MeteredReplica::new(FeatureLevel::NEWEST, 0, Some(0));
    replica.run_jobs(&spec(), 10);
    replica.run_jobs(&Spec::of_ops(vec![OpSpec::new("task", Payload::Text("x".repeat(1_000_000).into()))]), 40);
    replica.run_jobs(&spec(), 100);
    replica.tick_after(1);
    let large_jobs_per_tick = raftq_types::limits::ENTRY_BYTES.div_ceil(1_000_000);
    assert_eq!(replica.replica.state.ended_count(), 40 - large_jobs_per_tick + 100);
}

fn spec() -> Spec {
    Spec::of_ops(vec![OpSpec::new("task", Payload::Text("x".into()))])
}

impl MeteredReplica {
    fn new(level: FeatureLevel, archive_after_ms: u64, delete_after_ms: Option<u64>) -> Self {
        let mut metered = Self { replica: TestReplica::default(), cost: Cost::default() };
        metered.replica.state.set_level(level);
        let archive_after_ms = Some(Some(archive_after_ms));
        let delete_after_ms = Some(delete_after_ms);
        metered.apply(Command::Policy(PolicyChange { archive_after_ms, delete_after_ms, ..PolicyChange::default() }));
        metered
    }

    fn apply(&mut self, command: Command) -> CommandResponse {
        super::apply_completely(command, |part| self.apply_entry(part))
    }

    fn apply_entry(&mut self, command: Command) -> CommandResponse {
        let TestReplica { state, rows, index, clocks, leader_term } = &mut self.replica;
        index.0 += 1;
        let requests = vec![CommandRequest { principal: "tester".into(), key: None, command }];
        let counting = CountingRows { rows, seeks: Cell::new(0), decoded_rows: Cell::new(0) };
        let mut applied =
            state.apply(&counting, *index, &QueueEntry { clocks: *clocks, leader_term: *leader_term, requests });
        let changes = state.take_changes();
        self.cost.seeks += counting.seeks.get();
        self.cost.decoded_rows += counting.decoded_rows.get();
        self.cost.writes += changes.rows.len();
        rows.store(changes);
        applied.answers.remove(0)
    }

    /// Submits and claims jobs, and finishes all of them in one entry.
    fn run_jobs(&mut self, spec: &Spec, count: usize) {
        self.apply(Command::Submit { jobs: vec![Ok(Arc::new(spec.clone())); count], atomic: false });
        let wanted = ClaimTarget::Queues(vec![spec.queue.clone()]);
        let claim = Claim { start: true, max: JOBS_PER_CLAIM as u32, ..Claim::of("worker", wanted) };
        let result = Some(Json("1".into()));
        let report = Box::default();
        let success = LeaseAction::Success { result, jobs: Vec::new(), atomic_children: false, report };

        let mut items = Vec::new();
        while items.len() < count {
            let CommandResponse::Claimed(grants) = self.apply(Command::Claim(claim.clone())) else {
                panic!("rejected")
            };
            assert!(!grants.is_empty(), "only {} jobs were claimed", items.len());
            let grants = grants.into_iter().flatten();
            items.extend(grants.map(|grant| LeaseItem { job: grant.job, lease: grant.lease, action: success.clone() }));
        }
        self.apply(Command::Leases { items, claim: None });
    }

    fn tick_after(&mut self, ms: u64) {
        self.replica.advance(ms);
        self.apply(Command::Tick { hold_wall: false });
    }

    fn is_tick_due(&self) -> bool {
        self.replica.state.next_deadline().wall.is_some_and(|at| at <= self.replica.clocks.wall)
    }

    fn assert_no_job_rows(&self) {
        use RowKey::{ArchivedAt, EndedAt, Group, NotPlain, Search, Succeeded, Unique};
        for key in self.replica.rows.rows.keys() {
            let is_index = matches!(
                key,
                ArchivedAt(..) | EndedAt(..) | Group(..) | NotPlain(_) | Search(..) | Succeeded(..) | Unique(..)
            );
            assert!(key.job().is_none(), "{key:?} remains");
            assert!(!is_index, "{key:?} remains");
        }
    }

    /// Ticks until no job is due, and returns the cost of those ticks.
    fn apply_retention_after(&mut self, ms: u64) -> Cost {
        self.cost = Cost::default();
        self.tick_after(ms);
        while self.is_tick_due() {
            self.tick_after(0);
        }
        self.replica.store();
        self.cost
    }
}

impl RowReader for CountingRows<'_> {
    fn get(&self, key: &RowKey) -> Option<Row> {
        self.seeks.update(|seeks| seeks + 1);
        self.rows.get(key).inspect(|_| self.decoded_rows.update(|rows| rows + 1))
    }

    fn scan(&self, from: &RowKey, end: Option<&RowKey>, each: &mut dyn FnMut(RowKey, Row) -> bool) {
        self.seeks.update(|seeks| seeks + 1);
        self.rows.scan(from, end, &mut |key, row| {
            self.decoded_rows.update(|rows| rows + 1);
            each(key, row)
        });
    }
}
