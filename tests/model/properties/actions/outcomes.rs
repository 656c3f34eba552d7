//! What workers and users do with step outcomes and streams. Older feature levels have none of these commands.

use raftq_types::{
    command::{CancelHow, Command, LeaseAction, LeaseActionModifier, NewLogEntry},
    job::{Job, Json},
    workflow::{AnnouncedStep, NewSteps, RunReport, Signal, StepType},
};
use rand::RngExt;

use super::{
    choose_live_job, choose_recent_job, users,
    workers::{self, STEP_NAMES},
};
use crate::{
    harness::{
        random::pick,
        workflows::{abandon, fail_step, with_report},
    },
    properties::run::Run,
};

/// The type of each of [`STEP_NAMES`].
const STEP_TYPES: [StepType; 6] =
    [StepType::Children, StepType::Children, StepType::Children, StepType::Sleep, StepType::Signal, StepType::Run];

pub fn close_step(run: &mut Run) {
    let at = pick(&mut run.random, &[0, 1, 2, 3, 4, 4, 4, 5]);
    let close = if run.random.random_bool(0.6) { abandon } else { fail_step };
    call(run, LeaseAction::Record(close(STEP_NAMES[at], STEP_TYPES[at])));
}

pub fn report_run(run: &mut Run) {
    let step = AnnouncedStep { name: "charge".into(), retries: pick(&mut run.random, &[None, Some(0), Some(1)]) };
    let report = RunReport {
        running: Some(vec![step]),
        reached: Some(run.random.random_range(0..4)),
        compensates_on_cancel: run.random.random_bool(0.6),
        ..RunReport::default()
    };
    call(run, with_report(LeaseAction::Record(NewSteps::default()), report));
}

pub fn emit(run: &mut Run) {
    let entries = vec![NewLogEntry::Value { value: Json("1".into()), step: None }];
    call(
        run,
        LeaseAction::With(Box::new(LeaseAction::EMPTY_TOUCH), LeaseActionModifier::Log { entries, log_seq: None }),
    );
}

pub fn retry_from_step(run: &mut Run) {
    let Some(id) = choose_recent_job(run).filter(|_| is_supported(run)) else { return };
    let step = pick(&mut run.random, &STEP_NAMES).into();
    users::change(run, id, Command::RetryFrom { id, step });
}

pub fn force_cancel(run: &mut Run) {
    let Some(id) = choose_live_job(run, Job::has_steps).filter(|_| is_supported(run)) else { return };
    users::change(run, id, Command::Cancel { ids: vec![id], how: CancelHow::Force, reason: None });
}

pub fn signal_by_key(run: &mut Run) {
    let Some(id) = choose_recent_job(run).filter(|_| is_supported(run)) else { return };
    let Some(unique) = run.history.jobs[&id].spec.unique.clone() else { return };
    let signal = Signal { name: users::SIGNAL.into(), value: None, key: None };
    users::change(run, id, Command::SignalByKey { unique, signal, job: None });
}

fn call(run: &mut Run, action: LeaseAction) {
    if is_supported(run) {
        workers::call(run, action);
    }
}

fn is_supported(run: &Run) -> bool {
    run.replica.state.rules().step_outcomes
}
