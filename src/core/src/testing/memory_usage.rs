//! Measures the memory that a queued job uses, including indexes, with a counting allocator in the test binary.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
    sync::Arc,
};

use raftq_types::{
    command::{Command, CommandRequest, PolicyChange, QueueEntry},
    ids::Index,
};

use crate::{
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
