//! What users, workers, the operator and faults do.
//!
//! Most actions share a few groups, keys and workers, so that features meet each other often. [`any_command`] adds all
//! other commands and unusual values to the same log.

mod fan_in;
mod faults;
pub mod operator;
mod outcomes;
mod runs;
mod specs;
pub mod users;
pub mod workers;

use std::sync::Arc;

use proptest::strategy::BoxedStrategy;
use raftq_types::{
    command::{Command, CommandRequest},
    ids::JobId,
    job::Job,
};
use rand::{
    RngExt,
    seq::{IndexedRandom, IteratorRandom},
};

use super::run::Run;
use crate::harness::generate::{self, RequestBuilder, Step, draw};

type Action = fn(&mut Run);

/// Each action with its relative frequency.
pub const ACTIONS: &[(u32, Action)] = &[
    (100, users::submit_list),
    (50, users::submit_callback),
    (25, users::resubmit_list),
    (25, users::submit_key_of_live_job),
    (40, users::debounce_running_job),
    (25, users::rerun),
    (25, runs::submit_keyed_row),
    (10, runs::replace_member),
    (8, runs::start_batch),
    (12, runs::submit_from_run),
    (25, users::cancel),
    (25, users::retry),
    (5, users::hold),
    (8, users::delete),
    (15, users::send_signal),
    (5, users::end_batch),
    (25, users::move_to_next_group),
    (140, workers::claim),
    (150, workers::succeed),
    (50, workers::fail),
    (20, workers::snooze),
    (60, workers::record_steps),
    (25, outcomes::close_step),
    (15, outcomes::report_run),
    (5, outcomes::emit),
    (8, outcomes::retry_from_step),
    (3, outcomes::force_cancel),
    (4, outcomes::signal_by_key),
    (5, operator::pause_device),
    (3, operator::change_token),
    (3, operator::set_retention),
    (3, operator::deploy),
    (20, operator::lift_restrictions),
    (50, faults::pass_time),
    (10, faults::restart),
    (5, faults::fail_over),
    (10, faults::repeat_request),
    (120, any_command),
    (1, fan_in::finish_shared_child),
];

/// What the clients remember between actions.
pub struct Clients {
    /// The number in the name of the group that users currently prefer.
    group: u32,
    /// Each list that a user has submitted.
    lists: Vec<users::SubmittedList>,
    builder: RequestBuilder,
    steps: BoxedStrategy<Step>,
}

impl Clients {
    pub fn new() -> Self {
        Self { group: 0, lists: Vec::new(), builder: RequestBuilder::new(), steps: generate::step() }
    }
}

pub fn set_up(run: &mut Run) {
    if run.requires_tokens {
        operator::require_tokens(run);
    }
    workers::send_heartbeats(run);
}

pub fn perform_any(run: &mut Run) {
    let (_, action) = ACTIONS.choose_weighted(&mut run.random, |(weight, _)| *weight).expect("there are actions");
    action(run);
}

pub fn token_of(user: &str) -> Arc<str> {
    format!("token{user}").into()
}

/// Sends a command from the generator of the other model tests.
fn any_command(run: &mut Run) {
    let step = draw(run.random.random(), &run.clients.steps);
    let command = run.clients.builder.command_at(&run.replica, run.replica.clocks, run.random.random(), &step);
    let response = match command {
        Command::Tick { .. } => run.send_as_node(command),
        _ if run.random.random_bool(0.5) => run.send_as_node(command),
        _ if run.random.random_bool(0.05) => {
            let command = Command::Anonymous(Box::new(command));
            run.send_request(CommandRequest { principal: "eve".into(), key: None, command })
        }
        _ => {
            let user = users::any_user(run);
            run.send(user, command)
        }
    };
    run.clients.builder.record_response(&response);
}

fn choose_live_job(run: &mut Run, is_candidate: impl Fn(&Job) -> bool) -> Option<JobId> {
    run.replica.live_jobs().filter(|job| is_candidate(job)).map(|job| job.id).choose(&mut run.random)
}

/// Chooses among the newest jobs, which can be finished or deleted.
fn choose_recent_job(run: &mut Run) -> Option<JobId> {
    run.history.jobs.keys().rev().take(12).copied().choose(&mut run.random)
}
