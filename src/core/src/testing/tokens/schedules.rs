//! Tests that a schedule is authorized when it is defined. Its jobs are submitted without a token, so no scope
//! restricts them.

use raftq_types::{
    command::{DueSlot, ScheduleAdvance, TokenEdit},
    schedule::{NextSlot, SlotOutcome},
};

use super::*;

/// Defines a schedule that submits this job, as the operator of one queue.
fn define(replica: &mut TestReplica, spec: Spec) {
    token(replica, "cccccccc", &[Role::Operate], &["build"]);
    put(replica, "cccccccc", spec);
}

fn put(replica: &mut TestReplica, name: &str, spec: Spec) {
    let timing = Timing::Every { ms: 60_000 };
    let spec = spec.into();
    let definition = Definition {
        timing,
        missed: Missed::default(),
        overlap: Overlap::default(),
        whole_run: false,
        paused: None,
        spec,
    };
    let put = ScheduleChange::Put { name: "hourly".into(), definition: definition.into(), if_absent: false };
    assert_eq!(by(replica, name, Command::Schedule(put)), CommandResponse::Done);
}

/// Fires the schedule's first slot, as the leader does.
fn take_slot(replica: &mut TestReplica) -> Option<SlotOutcome> {
    let version = replica.state.schedules().all()["hourly"].version;
    let now = WallMs(1_000_000);
    let later = WallMs(1_060_000);
    let slot = DueSlot { at: now, text: "now".into(), missed: false };
    for (from, to, slot) in
        [(NextSlot::Unplanned, NextSlot::Slot(now), None), (NextSlot::Slot(now), NextSlot::Slot(later), Some(slot))]
    {
        let advance =
            ScheduleChange::Advance(ScheduleAdvance { name: "hourly".into(), version, from, to, slot, missed: None });
        assert_eq!(apply_command(replica, Command::Schedule(advance)), CommandResponse::Done);
    }
    replica.state.schedules().all()["hourly"].last.clone().map(|taken| taken.outcome)
}

#[test]
fn scheduled_run_matches_unique_key_in_any_queue() {
    let mut replica = replica();
    let far = submitted(apply_command(&mut replica, submission_of(keyed("prod"))));
    define(&mut replica, keyed("build"));
    let run = Command::Schedule(ScheduleChange::Run { name: "hourly".into() });
    let refused = by(&mut replica, "cccccccc", run);
    assert!(matches!(refused, CommandResponse::Refused(Refusal::State(_))), "here a token asks: {refused:?}");
    assert_eq!(take_slot(&mut replica), Some(SlotOutcome::Existed(far)));
}

#[test]
fn schedule_outlives_defining_token() {
    let edit = TokenEdit { queues: Some(vec!["test".into()]), ..TokenEdit::default() };
    for change in [
        TokenChange::Edit { id: "cccccccc".into(), edit: Box::new(edit) },
        TokenChange::Revoke { id: "cccccccc".into() },
    ] {
        let mut replica = replica();
        define(&mut replica, spec("build"));
        assert_eq!(apply_command(&mut replica, Command::Token(change)), CommandResponse::Done);
        assert!(matches!(take_slot(&mut replica), Some(SlotOutcome::Submitted(_))));
    }
}
