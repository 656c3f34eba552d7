//! Measures the memory that a queued job uses, including indexes, with a counting allocator in the test binary.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
    sync::Arc,
};

use raftq_types::{
    applied::CommandResponse,
    codec::{self, Format},
    command::{Command, CommandRequest, PolicyChange, QueueEntry},
    feature_level::FeatureLevel,
    ids::{Index, JobId},
    limits::LIVE_BYTES_MIN,
    refusal::Refusal,
};

use crate::{
    rows::{Row, RowKey, RowReader},
    state::State,
    testing::{MemoryRows, TestReplica, script_args},
};

/// Counts the bytes that this thread holds, rounded as glibc rounds them.
struct CountingAllocator;

thread_local! {
    static ALLOCATED_BYTES: Cell<i64> = const { Cell::new(0) };
}

fn weight(layout: Layout) -> i64 {
    (layout.size() + 8).next_multiple_of(16).max(32) as i64
}

fn count(bytes: i64) {
    // An exiting thread no longer has a counter, and nothing reads the count at that point.
    let _ = ALLOCATED_BYTES.try_with(|total| total.set(total.get() + bytes));
}

// SAFETY: Every call is forwarded unchanged to the system allocator. This type only updates a counter.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(weight(layout));
        // SAFETY: The caller upholds the same contract that the system allocator requires.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        count(-weight(layout));
        // SAFETY: The caller upholds the same contract that the system allocator requires.
        unsafe { System.dealloc(at, layout) }
    }
}

#[global_allocator]
static COUNTING: CountingAllocator = CountingAllocator;

/// Returns rows that share no memory with the stored ones.
struct DecodedRows<'a>(&'a MemoryRows);

fn decoded(row: &Row) -> Row {
    codec::decode(Format::ROW, &codec::encode(Format::ROW, row)).expect("a row can be decoded")
}

impl RowReader for DecodedRows<'_> {
    fn get(&self, key: &RowKey) -> Option<Row> {
        self.0.get(key).as_ref().map(decoded)
    }

    fn scan(&self, from: &RowKey, end: Option<&RowKey>, visit: &mut dyn FnMut(RowKey, Row) -> bool) {
        self.0.scan(from, end, &mut |key, row| visit(key, decoded(&row)));
    }
}

const JOBS: usize = 20_000;
const BATCH: usize = 1_000;
const BYTES_PER_JOB_MAX: i64 = 300;

fn fill(state: &mut State, spec: &str) {
    let spec = script_args::spec(&[spec.to_owned()]).expect("a spec of the test");
    let replica = TestReplica::default();
    let rows = MemoryRows::default();
    for index in 1..=JOBS / BATCH {
        let jobs = (0..BATCH).map(|_| Ok(Arc::new(spec.clone()))).collect();
        let command = Command::Submit { jobs, atomic: false };
        let request = CommandRequest { principal: "tester".into(), key: None, command };
        let entry = QueueEntry { clocks: replica.clocks, leader_term: replica.leader_term, requests: vec![request] };
        state.apply(&rows, Index(state.position().index.0 + index as u64), &entry);
        state.take_changes();
    }
}

fn bytes_per_job(spec: &str) -> i64 {
    let mut state = State::default();
    let before = ALLOCATED_BYTES.get();
    fill(&mut state, spec);
    let bytes = ALLOCATED_BYTES.get() - before;
    assert_eq!(state.live_count(), JOBS);
    bytes / JOBS as i64
}

#[test]
fn queued_job_uses_at_most_300_bytes() {
    let queued = bytes_per_job("queue=default");
    let delayed = bytes_per_job("delay=1000");
    println!("a queued job weighs {queued} bytes, a delayed one {delayed}");
    assert!(queued <= BYTES_PER_JOB_MAX, "a queued job weighs {queued} bytes");
    assert!(delayed <= BYTES_PER_JOB_MAX, "a delayed job weighs {delayed} bytes");
}

#[test]
fn finished_jobs_use_no_memory() {
    let mut replica = TestReplica::default();
    let round = |replica: &mut TestReplica| {
        let spec = script_args::spec(&["unique=u".to_owned()]).expect("a spec of the test");
        replica.apply("t", None, Command::Submit { jobs: vec![Ok(Arc::new(spec))], atomic: false });
        let last = replica.state.counters().last_job;
        replica.apply("t", None, Command::Delete { ids: vec![last] });
    };

    replica.apply("t", None, Command::Policy(PolicyChange::default()));
    round(&mut replica);

    let before = ALLOCATED_BYTES.get();
    for _ in 0..100 {
        round(&mut replica);
    }
    let grown = ALLOCATED_BYTES.get() - before;

    assert!(grown <= 0, "a hundred jobs that came and went left {grown} bytes");
}

/// Applies a command without the harness's checks, which are slow for many jobs.
fn apply(replica: &mut TestReplica, command: Command) -> CommandResponse {
    let request = CommandRequest { principal: "tester".into(), key: None, command };
    let entry = QueueEntry { clocks: replica.clocks, leader_term: replica.leader_term, requests: vec![request] };
    let response = replica.apply_entry(&entry).answers.remove(0);
    replica.rows.store(replica.state.take_changes());
    response
}

/// Submits jobs whose options have their number in the place of each `#`. Returns the first rejection.
fn submit(replica: &mut TestReplica, options: &str, count: usize) -> Option<Refusal> {
    let first = replica.state.counters().last_job.0 + 1;
    let spec = |number: u64| {
        let words: Vec<String> = options.replace('#', &number.to_string()).split(' ').map(str::to_owned).collect();
        Ok(Arc::new(script_args::spec(&words).expect("a spec of the test")))
    };

    let jobs = (first..).take(count).map(spec).collect();
    match apply(replica, Command::Submit { jobs, atomic: false }) {
        CommandResponse::Submitted(results) => results.into_iter().find_map(Result::err),
        other => panic!("{other:?}"),
    }
}

#[test]
fn live_bytes_of_any_jobs_is_close_to_their_memory() {
    let command = format!("on_failure_run=#{}", "x".repeat(4_000));
    let mut misjudged = Vec::new();
    for options in [
        "queue=default",
        "unique=a-key-of-the-usual-length-#",
        "groups=shared",
        "groups=a#,b#",
        "depends=0:1,0:2,0:3,0:4,0:5,0:6,0:7,0:8",
        "depends=0:group:first:success",
        "tenant=customer-#",
        "limits=a#:1,b#:1",
        "ram=#",
        "timeout=#000",
        command.as_str(),
    ] {
        let mut replica = TestReplica::default();
        assert_eq!(submit(&mut replica, "groups=first", 8), None);
        assert_eq!(submit(&mut replica, options, BATCH), None, "{options}");

        let before = ALLOCATED_BYTES.get();
        let loaded = State::load(&DecodedRows(&replica.rows));
        let (actual, estimate) = ((ALLOCATED_BYTES.get() - before) as u64, loaded.live_bytes());

        assert_eq!(estimate, replica.state.live_bytes(), "{options}");
        println!("{options:.40}: {actual} bytes, estimated as {estimate}");
        if !(actual * 4 / 5..actual * 2).contains(&estimate) {
            misjudged.push(options);
        }
    }
    assert_eq!(misjudged, [""; 0]);
}

#[test]
fn submit_at_memory_limit_is_rejected_until_jobs_leave() {
    let heavy = format!("on_failure_run=#{}", "x".repeat(4_000));
    let mut replica = TestReplica::default();
    let set_limit = |replica: &mut TestReplica, jobs: u64| {
        apply(replica, Command::Policy(PolicyChange { live_jobs_max: Some(jobs), ..PolicyChange::default() }));
    };
    set_limit(&mut replica, 50_000);
    while replica.state.live_bytes() < LIVE_BYTES_MIN {
        assert_eq!(submit(&mut replica, &heavy, BATCH), None);
    }

    let limit = replica.state.live_count() as u64;
    assert_eq!(submit(&mut replica, "queue=default", 1), Some(Refusal::QueueFull { limit }));

    set_limit(&mut replica, 100_000);
    assert_eq!(submit(&mut replica, "queue=default", 1), None);

    set_limit(&mut replica, 50_000);
    replica.state.set_level(FeatureLevel(15));
    assert_eq!(submit(&mut replica, "queue=default", 1), None);

    replica.state.set_level(FeatureLevel::NEWEST);
    apply(&mut replica, Command::Delete { ids: (1..=BATCH as u64 + 10).map(JobId).collect() });
    assert_eq!(submit(&mut replica, "queue=default", 1), None);
}
