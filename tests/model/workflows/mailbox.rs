//! An entity processes every acknowledged signal once and in order, through races, deploys, handovers and crashes.

use raftq_core::rows::RowKey;
use raftq_types::{
    applied::{CommandResponse, Delivery},
    command::{
        Command,
        LeaseAction::{self, Record, Suspend},
    },
    feature_level::FeatureLevel,
    ids::JobId,
    job::{JobState, Json, LEASE_MS_DEFAULT, OnConflict, Spec, Status},
    limits,
    workflow::{NewSteps, Receipt, RunReport, Signal, Step, StepStatus, StepType},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::harness::{
    batches::delete_after,
    log::spec,
    random::{for_each_seed, pick},
    replica::Replica,
    workflows::{
        abandon, continue_as, fail, json, run, signal, succeed, together, wait_for, with_receipt, with_report,
    },
};

const KEY: &str = "cart";
const SIGNALS: [&str; 2] = ["checkout", "add"];
const RETENTION_MS: u64 = 1_000;

/// In each turn, the handler races a wait for each signal, and processes the winner in a step.
struct Entity {
    replica: Replica,
    random: StdRng,
    /// A part of the names of the waits, which each deploy changes.
    version: u32,
    sent: Vec<Json>,
    processed: Vec<Json>,
}

#[test]
fn signal_entity_under_interference_processes_each_once_in_order() {
    for_each_seed(20, |seed| {
        let actions = if seed == 1 { 1_500 } else { 150 };
        let mut entity = Entity::simulate(FeatureLevel::NEWEST, seed, actions);
        assert_eq!(entity.processed, entity.sent);

        let ids = entity.replica.all_jobs().map(|job| job.id).collect();
        entity.replica.accept(Command::Delete { ids });
        let mailbox_rows = RowKey::MailboxSignal(JobId(0), "".into(), 0)..=RowKey::LatestContinuation(JobId(u64::MAX));
        assert_eq!(entity.replica.rows.rows.range(mailbox_rows).next(), None);
    });
}

#[test]
fn signal_entity_at_level_13_loses_signals() {
    let entity = Entity::simulate(FeatureLevel(13), 0, 150);
    assert!(entity.processed.len() < entity.sent.len());
}

#[test]
fn finish_without_reading_hands_over_only_once() {
    let mut replica = Replica::new();
    let first = replica.begin_with_outcomes(entity_spec());
    replica.accept(signal_with(entity_spec(), "unknown", 0));
    replica.call(first, succeed("1"));

    let second = replica.job(first).successor().expect("the signal came with a spec");
    replica.end(second, succeed("1"));
    assert_eq!(replica.job(second).successor(), None);
    assert!(replica.job(second).has_unread_signals());
}

#[test]
fn signal_failed_job_applies_the_conflict_policy() {
    for (policy, recipient, expected) in [
        (OnConflict::Keep, 1, JobState::Failed),
        (OnConflict::RetryFailed, 1, JobState::Waiting),
        (OnConflict::AddIfFailed, 2, JobState::Waiting),
    ] {
        let mut replica = Replica::new();
        let id = replica.submit(entity_spec());
        replica.end(id, fail());

        let response = replica.run(signal_with(Spec { on_conflict: Some(policy), ..entity_spec() }, "add", 0));
        let CommandResponse::Delivered(Delivery { job, state, .. }) = response else { panic!("{response:?}") };
        assert_eq!(job.id, JobId(recipient), "{policy:?}");
        assert_eq!(state, expected, "{policy:?}");
    }
}

#[test]
fn abandon_waits_in_any_order_keeps_the_order_of_arrival() {
    for order in [[0, 1, 2], [2, 0, 1], [1, 2, 0]] {
        let mut replica = Replica::new();
        let id = replica.begin_with_outcomes(entity_spec());
        let waits = |prefix: &str| together((0..3).map(|number| wait_for(&format!("{prefix}{number}"), "add", None)));
        (0..4).for_each(|number| replica.accept(signal_with(entity_spec(), "add", number)));
        replica.call(id, Record(waits("old")));

        for number in order {
            replica.call(id, Record(abandon(&format!("old{number}"), StepType::Signal)));
        }
        replica.call(id, Record(waits("new")));

        let results: Vec<_> = replica.steps(id).into_iter().filter_map(|step| step.result).collect();
        assert_eq!(results, ["0", "1", "2"].map(json));
    }
}

#[test]
fn signal_full_mailbox_is_accepted_only_while_awaited() {
    let mut replica = Replica::new();
    replica.checks_every_entry = false;
    let id = replica.begin_with_outcomes(entity_spec());
    replica.call(id, Suspend(wait_for("turn", "add", None)));
    (0..limits::STEPS_MAX).for_each(|_| replica.accept(signal(id, "noise", "0", None)));

    let mut is_delivered = |name| matches!(replica.run(signal(id, name, "1", None)), CommandResponse::Delivered(_));
    assert!(!is_delivered("noise"));
    assert!(is_delivered("add"));
    assert!(!is_delivered("add"), "the wait has ended");

    replica.end(id, continue_as(entity_spec()));
    assert!(replica.job(id).continued_as().is_some());
}

#[test]
fn rename_wait_moves_its_signal_only_while_unread() {
    for (read, expected) in [
        (vec![], [StepStatus::Canceled, StepStatus::Success]),
        (vec!["old".into()], [StepStatus::Success, StepStatus::Waiting]),
    ] {
        let mut replica = Replica::new();
        let id = replica.begin_with_outcomes(entity_spec());
        replica.accept(signal(id, "add", "1", None));
        replica.call(id, Record(wait_for("old", "add", None)));

        let receipt = Receipt { read, withdrawn: vec!["old".into()], ..Receipt::default() };
        replica.call(id, with_receipt(Record(wait_for("new", "add", None)), receipt));

        assert_eq!(replica.statuses(id), expected);
    }
}

#[test]
fn reopen_withdrawn_wait_in_full_history_needs_no_room() {
    let mut replica = Replica::new();
    replica.checks_every_entry = false;
    let id = replica.begin_with_outcomes(entity_spec());
    let wait = |name| Record(wait_for(name, "add", None));
    replica.call(id, wait("withdrawn"));
    let receipt = Receipt { withdrawn: vec!["withdrawn".into()], ..Receipt::default() };
    replica.call(id, with_receipt(wait("renamed"), receipt));
    fill_history(&mut replica, id);

    assert!(replica.try_call(id, wait("unrelated")).is_err());
    assert_eq!(replica.try_call(id, wait("withdrawn")), Ok(()));
}

/// Records ever smaller steps, until even the smallest is rejected.
fn fill_history(replica: &mut Replica, id: JobId) {
    let mut names = (0..u32::MAX).map(|number| number.to_string());
    let mut bytes = limits::STEP_VALUE_BYTES_MAX;
    while bytes > 0 {
        let value = "1".repeat(bytes);
        names.find(|name| replica.try_call(id, Record(run(name, &value))).is_err()).expect("a full history");
        bytes /= 2;
    }
}

fn entity_spec() -> Spec {
    let mut spec = Spec { unique: Some(KEY.into()), ..spec() };
    spec.policy.retries = 0;
    spec.policy.lost_limit = 30;
    spec
}

fn signal_with(spec: Spec, name: &str, number: usize) -> Command {
    let number = number.to_string();
    let signal = Signal { name: name.into(), value: Some(json(&number)), key: Some(number.into()) };
    Command::SignalByKey { unique: KEY.into(), signal, job: Some(spec.into()) }
}

impl Entity {
    fn simulate(level: FeatureLevel, seed: u64, actions: usize) -> Self {
        let random = StdRng::seed_from_u64(seed);
        let mut entity =
            Self { replica: Replica::at(level), random, version: 0, sent: Vec::new(), processed: Vec::new() };
        entity.replica.accept(delete_after(RETENTION_MS));

        for _ in 0..actions {
            match entity.random.random_range(0..20) {
                0..4 => entity.send(),
                4 => entity.redeliver(),
                5 => entity.replica.reload(),
                6 => {
                    entity.replica.advance(LEASE_MS_DEFAULT);
                    entity.version += entity.random.random_range(0..2);
                }
                _ => _ = entity.work(),
            }
        }

        while entity.work() {}
        entity
    }

    fn send(&mut self) {
        let number = self.sent.len();
        self.replica.accept(signal_with(entity_spec(), pick(&mut self.random, &SIGNALS), number));
        self.sent.push(json(&number.to_string()));
    }

    /// Keys last only as long as their mailbox, which is certain to exist while the signal is unread.
    fn redeliver(&mut self) {
        if self.processed.len() < self.sent.len() {
            self.replica.accept(signal_with(entity_spec(), "add", self.sent.len() - 1));
        }
    }

    /// Makes one request as the worker. Returns false if there is no work.
    fn work(&mut self) -> bool {
        let Some(id) = self.replica.live_jobs().map(|job| job.id).next() else { return false };
        match self.replica.status(id) {
            Status::Blocked => return false,
            Status::Queued => self.replica.resume_with_outcomes(id),
            _ => {
                let (action, receipt) = self.next_call(id);
                let action = if self.replica.state.rules().receipts { with_receipt(action, receipt) } else { action };
                self.replica.call(id, action);
            }
        }
        true
    }

    fn next_call(&mut self, id: JobId) -> (LeaseAction, Receipt) {
        let steps = self.replica.steps(id);
        let turn = steps.iter().filter(|step| step.step_type == StepType::Run).count();

        // The handler can end at any point of a turn, as after an idle timeout.
        if turn > 0 && self.random.random_bool(0.15) {
            let continues = self.replica.state.rules().receipts && self.random.random_bool(0.5);
            return (if continues { continue_as(entity_spec()) } else { succeed("1") }, Receipt::default());
        }

        let prefix = format!("{turn}/{}/", self.version);
        let of_turn = steps.iter().filter(|step| step.name.starts_with(&format!("{turn}/")) && !step.status.is_void());
        let (waits, renamed): (Vec<&Step>, Vec<&Step>) = of_turn.partition(|step| step.name.starts_with(&prefix));
        if waits.is_empty() {
            let race = together(SIGNALS.map(|signal| wait_for(&format!("{prefix}{signal}"), signal, None)));
            let withdrawn = renamed.iter().map(|step| step.name.clone()).collect();
            return (Record(race), Receipt { withdrawn, ..Receipt::default() });
        }

        let ended = waits.iter().filter(|step| step.status == StepStatus::Success);
        let Some(winner) = ended.min_by_key(|step| step.order) else {
            let known_change = self.replica.job(id).step_state().map(|state| state.changes);
            let report = RunReport { known_change, ..RunReport::default() };
            return (with_report(Suspend(NewSteps::default()), report), Receipt::default());
        };

        self.processed.extend(winner.result.clone());
        let losers = waits.iter().filter(|step| step.name != winner.name);
        let abandonments = losers.map(|step| abandon(&step.name, StepType::Signal));
        let record = Record(together(abandonments.chain([run(&format!("process {turn}"), "1")])));
        (record, Receipt { read: vec![winner.name.clone()], ..Receipt::default() })
    }
}
