//! The values that a job emits into its log.

use raftq_core::rows::{Row, RowKey, RowReader};
use raftq_types::{
    command::{LeaseAction, LeaseActionModifier, NewLogEntry, ValuePlace},
    ids::JobId,
    limits,
    stream::StreamContent,
    workflow::NewSteps,
};

use crate::harness::{
    log::spec,
    replica::Replica,
    workflows::{fail, json, run},
};

fn emit(log_seq: u64, values: &[&str]) -> LeaseAction {
    let entries = values.iter().map(|value| NewLogEntry::Value { value: json(value), step: None }).collect();
    LeaseAction::With(Box::new(LeaseAction::EMPTY_TOUCH), LeaseActionModifier::Log { entries, log_seq: Some(log_seq) })
}

fn events(replica: &Replica, id: JobId) -> Vec<StreamContent> {
    let rows =
        (1..=replica.job(id).extras().log_serial).filter_map(|serial| replica.rows.get(&RowKey::Log(id, serial)));
    rows.filter_map(|row| if let Row::StreamEvent(event) = row { Some(event.content) } else { None }).collect()
}

#[test]
fn emit_stores_each_value_once_and_marks_retries_but_not_resumptions() {
    let mut replica = Replica::new();
    let mut retried = spec();
    retried.policy.retries = 2;
    let id = replica.begin(retried);

    replica.call(id, fail());
    replica.resume(id);
    replica.call(id, emit(0, &["1"]));
    replica.call(id, emit(0, &["1"]));
    replica.call(id, LeaseAction::Suspend(NewSteps::default()));

    replica.resume(id);
    replica.call(id, emit(0, &["2"]));
    replica.call(id, fail());
    replica.resume(id);

    let value = |text| StreamContent::Value { value: json(text), step: None };
    assert_eq!(events(&replica, id), [value("1"), value("2"), StreamContent::Retry { attempt: 4 }]);
}

#[test]
fn emit_beyond_limits_rejects_large_value_and_remembers_dropped_ones() {
    let mut replica = Replica::new();
    let id = replica.begin(spec());
    let largest = "1".repeat(limits::STREAM_VALUE_BYTES_MAX);

    assert!(replica.try_call(id, emit(0, &[&format!("{largest}1")])).is_err());

    replica.call(id, emit(0, &[largest.as_str(); 40]));
    let last_dropped = replica.job(id).extras().stream.as_ref().map_or(0, |stream| stream.last_dropped);
    assert!(last_dropped > 0);
    assert_eq!(events(&replica, id).len() as u64, 40 - last_dropped);
}

/// Emits all values of one place, as a replay does.
fn replay_at(after: u64, values: &[&str]) -> LeaseAction {
    let count = Some(values.len() as u32);
    let entries = (0..).zip(values).map(|(number, value)| NewLogEntry::PlacedValue {
        value: json(value),
        place: ValuePlace { after, number, count, is_uncertain: false },
    });
    let log = LeaseActionModifier::Log { entries: entries.collect(), log_seq: None };
    LeaseAction::With(Box::new(LeaseAction::EMPTY_TOUCH), log)
}

#[test]
fn emit_in_replay_repeats_only_a_place_whose_count_has_changed() {
    let mut replica = Replica::new();
    let id = replica.begin(spec());
    replica.call(id, replay_at(0, &["1"]));
    replica.call(id, LeaseAction::Record(run("charge", "1")));
    replica.call(id, replay_at(1, &["2"]));

    for _ in 0..2 {
        replica.call(id, LeaseAction::Suspend(NewSteps::default()));
        replica.reload();
        replica.resume(id);
        replica.call(id, replay_at(0, &["10"]));
        replica.call(id, replay_at(1, &["3", "2"]));
    }

    let value = |text| StreamContent::Value { value: json(text), step: None };
    let marker = StreamContent::Retry { attempt: 2 };
    assert_eq!(events(&replica, id), [value("1"), value("2"), marker, value("3"), value("2")]);
}
