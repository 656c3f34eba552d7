//! Tests for work that exceeds what one entry can process.

use raftq_types::{
    command::{CancelHow, Command},
    ids::WallMs,
    job::{Spec, StartTime, Status},
};

use crate::harness::log::{Log, request, spec};

/// How many deadlines one tick handles.
const CHUNK: usize = 2_048;
/// How many jobs one tick archives or deletes by policy, unless many more jobs have just finished.
const RETENTION_CHUNK: usize = 1_024;

/// Submits ten more jobs than one tick handles. The jobs are split into batches, because the model compares the jobs of
/// a batch pairwise.
fn submit_many(log: &mut Log, when: StartTime) {
    let batch = |size: usize| Command::Submit { jobs: vec![Ok(Spec { when, ..spec() }.into()); size], atomic: false };
    let batches = (0..8).map(|_| request(batch(CHUNK / 8))).chain([request(batch(10))]);
    log.entry(batches.collect());
}

fn tick(log: &mut Log) -> usize {
    log.run(Command::Tick { hold_wall: false });
    of_status(log, Status::Delayed)
}

#[test]
fn tick_with_many_due_delays_expires_in_chunks() {
    let mut log = Log::new();
    submit_many(&mut log, StartTime::Delay(5));
    log.cluster_ms += 5;
    assert_eq!([tick(&mut log), tick(&mut log)], [10, 0]);
}

#[test]
fn tick_with_many_due_run_at_times_queues_in_chunks() {
    let mut log = Log::new();
    submit_many(&mut log, StartTime::RunAt(WallMs(1_700_000_000_000 + 2_000)));
    log.cluster_ms += 1_000;
    assert_eq!([tick(&mut log), tick(&mut log)], [10, 0]);
}

#[test]
fn tick_with_many_old_jobs_archives_and_deletes_in_chunks() {
    use raftq_types::command::PolicyChange;
    let mut log = Log::new();
    submit_many(&mut log, StartTime::Now);
    let ids = log.pair.model.jobs.keys().copied().collect();
    log.run(Command::Cancel { ids, how: CancelHow::Waiting, reason: None });
    log.run(Command::Policy(PolicyChange {
        archive_after_ms: Some(Some(10)),
        delete_after_ms: Some(Some(20)),
        ..PolicyChange::default()
    }));
    log.cluster_ms += 11;

    let archived = |log: &Log| log.pair.model.jobs.values().filter(|job| job.archived).count();
    let stored = |log: &Log| log.pair.model.jobs.len();
    let all = CHUNK + 10;
    tick(&mut log);
    assert_eq!(archived(&log), RETENTION_CHUNK);
    assert_eq!(stored(&log), all);

    log.cluster_ms += 10;
    for ticks in 1..=CHUNK / RETENTION_CHUNK {
        tick(&mut log);
        assert_eq!(archived(&log), 0);
        assert_eq!(stored(&log), all - ticks * RETENTION_CHUNK);
    }

    tick(&mut log);
    assert_eq!(stored(&log), 0);
}

fn of_status(log: &Log, status: Status) -> usize {
    log.pair.model.live().filter(|job| job.status() == status).count()
}
