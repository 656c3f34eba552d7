//! Each row of an outbox becomes exactly one submission, and its receipt lasts as long as its job.

use std::{collections::BTreeMap, sync::Arc};

use raftq_core::rows::{TypedRows, keys};
use raftq_types::{
    command::{Command, PolicyChange},
    ids::{Index, JobId, WallMs},
    job::{JobRef, Spec, Status},
    limits::RECEIPT_KEPT_MS,
    outbox::{OutboxChange, OutboxRow, Round, RowId, RowOutcomes},
    refusal::{Refusal, StateCause},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::harness::{
    log::{after, spec},
    replica::Replica,
};

const NAME: &str = "shop";

impl Replica {
    /// Sends a round, and returns the outbox's version and its unconfirmed rows.
    fn relay(&mut self, version: Option<Index>, rows: Vec<OutboxRow>) -> (Option<Index>, RowOutcomes) {
        let change = OutboxChange::Round(Round { version, rows, ..Round::default() });
        self.accept(Command::Outbox { name: NAME.into(), change });
        let outcomes = self.rows.read(keys::UnconfirmedRows(NAME.into())).unwrap_or_default();
        (Some(self.state.outboxes()[NAME].version), outcomes)
    }

    /// Sends a round with the current version.
    fn relay_next(&mut self, rows: Vec<OutboxRow>) -> Vec<Result<JobId, Refusal>> {
        let (version, _) = self.relay(None, Vec::new());
        self.relay(version, rows).1.into_iter().map(|(_, outcome)| outcome).collect()
    }

    fn row(&self, id: RowId, spec: Spec) -> OutboxRow {
        OutboxRow { id, digest: 0, called_at: self.clocks.wall, sender: None, job: Ok(Arc::new(spec)) }
    }

    fn has_receipt(&self, id: RowId) -> bool {
        self.rows.read(keys::RowReceipt(id)).is_some()
    }
}

/// Relays crash at any point, and any request can arrive again, long after its jobs and receipts are gone.
#[test]
fn relay_with_crashes_and_delayed_requests_submits_each_row_once() {
    for seed in 0..20 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut replica = Replica::new();
        let mut table: Vec<RowId> = Vec::new();
        let mut sent: Vec<(Option<Index>, Vec<OutboxRow>)> = vec![(None, Vec::new())];
        let mut submissions: BTreeMap<i64, u32> = BTreeMap::new();

        for step in 0..100 {
            let is_calm = step >= 95;
            table.extend((!is_calm).then_some(step));
            let request = if is_calm { sent.len() - 1 } else { random.random_range(0..sent.len()) };
            let (version, rows) = sent[request].clone();
            let (version, outcomes) = replica.relay(version, rows);

            let ids: Vec<JobId> = replica.live_jobs().map(|job| job.id).collect();
            for id in &ids {
                let index = replica.rows.read(keys::Spec(*id)).and_then(|stored| stored.spec.index);
                *submissions.entry(index.expect("the job has an index")).or_default() += 1;
            }
            replica.accept(Command::Delete { ids });
            replica.advance(2 * RECEIPT_KEPT_MS);

            if is_calm || random.random_bool(0.7) {
                table.retain(|id| outcomes.iter().all(|(relayed, _)| relayed != id));
                let rows = table.iter().map(|id| replica.row(*id, Spec { index: Some(*id as i64), ..spec() }));
                sent.push((version, rows.collect()));
            }
        }

        assert_eq!(submissions, (0..95).map(|row| (row, 1)).collect(), "seed {seed}");
    }
}

#[test]
fn relay_known_id_returns_its_job_unless_the_spec_differs() {
    let mut replica = Replica::new();
    let row = replica.row(1, spec());
    let first = replica.relay_next(vec![row.clone()]);

    assert_eq!(replica.relay_next(vec![row.clone()]), first);
    assert_eq!(replica.relay_next(vec![OutboxRow { digest: 1, ..row }]), [Err(StateCause::RowIdTaken.into())]);
    assert_eq!(replica.live_jobs().count(), 1);
}

#[test]
fn relay_rejected_row_blocks_no_other_and_can_be_repaired() {
    let mut replica = Replica::new();
    let rows = vec![replica.row(1, spec()), replica.row(2, after(JobRef::Back(1))), replica.row(3, spec())];

    let accepted: Vec<bool> = replica.relay_next(rows).iter().map(Result::is_ok).collect();
    assert_eq!(accepted, [true, false, true]);
    assert_eq!(replica.relay_next(vec![OutboxRow { digest: 1, ..replica.row(2, spec()) }]), [Ok(JobId(3))]);

    replica.advance(2 * RECEIPT_KEPT_MS);
    replica.relay_next(Vec::new());
    assert!(replica.has_receipt(2), "the review of the rejection has deleted the receipt of the job");
}

#[test]
fn relay_while_full_or_drained_leaves_rows_waiting() {
    let mut replica = Replica::new();
    replica.accept(Command::Policy(PolicyChange { live_jobs_max: Some(1), ..PolicyChange::default() }));
    let rows = vec![replica.row(1, spec()), replica.row(2, spec())];

    assert_eq!(replica.relay_next(rows.clone()), [Ok(JobId(1))]);
    assert_eq!(replica.state.outboxes()[NAME].backlog_since, Some(rows[0].called_at));

    replica.run_to_success(JobId(1));
    replica.accept(Command::Drain { drained: true, reason: None });
    assert_eq!(replica.relay_next(rows[1..].to_vec()), []);

    replica.accept(Command::Drain { drained: false, reason: None });
    assert_eq!(replica.relay_next(rows[1..].to_vec()), [Ok(JobId(2))]);
    assert_eq!(replica.state.outboxes()[NAME].backlog_since, None);
}

#[test]
fn relay_counts_start_deadline_from_the_call() {
    let mut replica = Replica::new();
    let mut expiring = spec();
    expiring.policy.start_deadlines_ms.insert(0, 1_000);
    let called_at = |age_ms| WallMs(replica.clocks.wall.0 - age_ms);
    let rows = [(1, 3_000), (2, 500)]
        .map(|(id, age_ms)| OutboxRow { called_at: called_at(age_ms), ..replica.row(id, expiring.clone()) });

    replica.relay_next(rows.into());

    assert_eq!(replica.take(2), [JobId(2)]);
    assert_eq!(replica.status(JobId(1)), Status::Suspended);
}

#[test]
fn relay_row_does_not_match_the_job_that_inserted_it() {
    let mut replica = Replica::new();
    let page = Spec { unique: Some("pages".into()), ..spec() };
    let sender = replica.submit(page.clone());
    replica.start(sender);
    let rows = vec![replica.row(1, page.clone()), OutboxRow { sender: Some(sender), ..replica.row(2, page) }];

    assert_eq!(replica.relay_next(rows), [Ok(sender), Ok(JobId(2))]);
}

#[test]
fn review_deletes_receipt_only_after_its_row_and_its_job() {
    let mut replica = Replica::new();
    let rows = vec![replica.row(1, spec()), replica.row(2, spec())];
    replica.relay_next(rows);
    replica.accept(Command::Delete { ids: vec![JobId(1)] });
    let receipts_after = |replica: &mut Replica, ms| {
        replica.advance(ms);
        replica.relay_next(Vec::new());
        replica.reload();
        [1, 2].map(|id| replica.has_receipt(id))
    };

    // The relay is down, so the rows are still in the table.
    assert_eq!(receipts_after(&mut replica, 100 * RECEIPT_KEPT_MS), [true, true]);
    assert_eq!(receipts_after(&mut replica, RECEIPT_KEPT_MS + 1), [false, true]);
    replica.accept(Command::Delete { ids: vec![JobId(2)] });
    assert_eq!(receipts_after(&mut replica, 100 * RECEIPT_KEPT_MS), [false, false]);
}
