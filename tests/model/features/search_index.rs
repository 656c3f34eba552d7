//! Compares the rows of the search index with a scan of all jobs.

use std::{collections::BTreeMap, sync::Arc};

use raftq_core::rows::{Row, RowKey, search::SearchTerm};
use raftq_types::{
    command::{CancelHow, Command, JobEdit},
    feature_level::FeatureLevel,
    id_bitmap,
    ids::JobId,
    job::{KeyLabel, Spec},
    limits::RETENTION_CHUNK,
};

use crate::harness::{
    generate::StateView,
    log::spec,
    random::for_each_seed,
    random_run::RandomRun,
    replica::{PREVIOUS_SCHEDULER_LEVEL, Replica},
};

#[test]
fn index_after_random_logs_matches_scan() {
    for_each_seed(8, |seed| {
        let (mut run, _) = RandomRun::complete(seed, 150);
        run.replica.advance(0);
        check_index(&run.replica);
    });
}

#[test]
fn index_after_each_transition_matches_scan() {
    let mut replica = Replica::new();
    let key = KeyLabel { name: "first".into(), group: "sweep".into(), directory: None, sender: None };
    let id = replica.submit(member("first", 1));
    let live = replica.submit(Spec { key: Some(Arc::new(key)), ..member("first", 1 + SearchTerm::INDEXES_PER_TERM) });
    let outsider = replica.submit(Spec { index: Some(1), ..spec() });
    let edited = Spec { queue: "other".into(), ..member("second", 1) };
    let edit = Box::new(JobEdit { spec: Ok(Some(Arc::new(edited))), read_at: None });
    let commands = [
        cancel(vec![id]),
        Command::Requeue { ids: vec![id] },
        Command::Edit { id, edit },
        cancel(vec![id]),
        Command::Archive { ids: vec![id] },
        Command::Requeue { ids: vec![id] },
        cancel(vec![id]),
        Command::Archive { ids: vec![id] },
        Command::Delete { ids: vec![id, live, outsider] },
    ];

    for command in commands {
        replica.accept(command);
        check_index(&replica);
    }
    assert_eq!(stored_index(&replica), BTreeMap::new());
}

#[test]
fn finish_of_consecutive_jobs_writes_two_rows_per_span() {
    let mut replica = Replica::new();
    let ids: Vec<JobId> = replica.submit_all(vec![spec(); 127]).iter().map(|job| job.id).collect();
    assert_eq!(stored_index(&replica).len(), 0);
    replica.accept(cancel(ids));
    assert_eq!(stored_index(&replica).len(), 4);
}

#[test]
fn upgrade_with_concurrent_changes_indexes_every_job() {
    const JOBS: u64 = 4 * RETENTION_CHUNK as u64;
    let mut replica = Replica::at(PREVIOUS_SCHEDULER_LEVEL);
    replica.checks_every_entry = false;
    replica.submit_all((0..JOBS).map(|number| named(&format!("name{}", number % 5))));
    replica.accept(cancel((1..=JOBS).filter(|id| !id.is_multiple_of(10)).map(JobId).collect()));
    replica.accept(Command::Archive { ids: vec![JobId(5), JobId(JOBS - 5)] });
    assert_eq!(stored_index(&replica), BTreeMap::new());

    replica.state.set_level(FeatureLevel::NEWEST);
    replica.run(Command::Tick { hold_wall: false });
    // Change jobs on both sides of the position that the first tick has reached.
    replica.accept(Command::Requeue { ids: vec![JobId(1), JobId(JOBS - 1)] });
    replica.accept(Command::Delete { ids: vec![JobId(2), JobId(JOBS - 2)] });
    replica.accept(Command::Archive { ids: vec![JobId(3), JobId(JOBS - 3)] });
    replica.run_to_success(JobId(10));
    replica.run_to_success(JobId(JOBS - JOBS % 10));
    replica.submit(named("new"));
    replica.reload();
    for _ in 0..3 {
        assert!(!replica.state.is_search_index_complete());
        replica.run(Command::Tick { hold_wall: false });
    }
    check_index(&replica);
}

#[test]
fn upgrade_with_only_live_jobs_indexes_their_names() {
    let mut replica = Replica::at(PREVIOUS_SCHEDULER_LEVEL);
    replica.submit(named("old"));
    replica.state.set_level(FeatureLevel::NEWEST);
    replica.submit(named("new"));
    replica.advance(0);
    check_index(&replica);
}

fn named(name: &str) -> Spec {
    Spec { name: Some(name.into()), ..spec() }
}

fn member(name: &str, index: i64) -> Spec {
    Spec { groups: ["sweep".into()].into(), index: Some(index), ..named(name) }
}

fn cancel(ids: Vec<JobId>) -> Command {
    Command::Cancel { ids, how: CancelHow::Waiting, reason: None }
}

#[track_caller]
fn check_index(replica: &Replica) {
    assert!(replica.state.is_search_index_complete());
    let mut expected: BTreeMap<(SearchTerm, u64), u64> = BTreeMap::new();
    for job in replica.all_jobs() {
        let spec = replica.spec(job.id).expect("the job exists");
        let name = spec.name.as_deref();
        let mut terms: Vec<SearchTerm> = name.map(|name| SearchTerm::Name(name.into())).into_iter().collect();
        if !spec.groups.is_empty() && (spec.index.is_some() || spec.key.is_some()) {
            terms.push(SearchTerm::labeled());
            terms.extend(spec.index.map(SearchTerm::index));
            terms.extend(spec.key.as_ref().map(|key| SearchTerm::key(&key.name)));
        }
        if job.status().is_final() {
            terms.push(SearchTerm::Queue(job.shape.queue.clone()));
            let status = job.status();
            terms.push(if job.archived { SearchTerm::Archived(status) } else { SearchTerm::Finished(status) });
        }
        let (span, bit) = id_bitmap::span_and_bit(job.id);
        for term in terms {
            *expected.entry((term, span)).or_default() |= bit;
        }
    }
    assert_eq!(stored_index(replica), expected);
}

fn stored_index(replica: &Replica) -> BTreeMap<(SearchTerm, u64), u64> {
    let index_row = |(key, row): (&RowKey, &Row)| match (key, row) {
        (RowKey::Search(term, span), Row::Count(bits)) => Some(((term.clone(), *span), *bits)),
        _ => None,
    };
    replica.rows.rows.iter().filter_map(index_row).collect()
}
