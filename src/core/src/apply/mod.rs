//! Applies a log entry and produces a response for each of its requests. Start reading here.

mod idempotency;
mod idle_claim;

use raftq_types::{
    applied::{ApplyResult, CommandResponse},
    command::{
        Command, CommandRequest, LimitChange, QueueEntry,
        panic_record::{self, ApplyUnits},
    },
    ids::Index,
    job::OnConflict,
};

use crate::{
    commands,
    rows::RowReader,
    state::State,
    step::{ApplyContext, authorize, wake},
};

impl State {
    /// Applies one log entry. The result depends only on the state, the rows and the entry.
    ///
    /// `rows` must include the last [`State::take_changes`] that was stored.
    pub fn apply(&mut self, rows: &dyn RowReader, index: Index, entry: &QueueEntry) -> ApplyResult {
        self.apply_units(rows, index, entry, ApplyUnits::default())
    }

    /// Like `apply`, but can skip units of the entry that caused a panic (`step::panic_isolation`).
    pub fn apply_units(
        &mut self,
        rows: &dyn RowReader,
        index: Index,
        entry: &QueueEntry,
        units: ApplyUnits,
    ) -> ApplyResult {
        self.units = units;
        let rules = self.rules();
        let mut step = ApplyContext::begin(self, rows, index, entry);
        let answers = entry.requests.iter().map(|request| apply_request(&mut step, request).for_level(rules)).collect();
        let activity = std::mem::take(&mut step.activity);
        let effects = step.into_effects();
        // The unit tracking is only needed after a panic.
        self.units = ApplyUnits::default();
        ApplyResult { answers, effects, activity }
    }
}

fn apply_request(step: &mut ApplyContext, request: &CommandRequest) -> CommandResponse {
    step.principal = request.principal.clone();
    step.state.units.next_request();
    if let Some(answer) = step.run_unit(|step| apply_idempotently(step, request)) {
        return answer;
    }
    let refused = CommandResponse::Refused(panic_record::panic_rejection());
    if let Some(key) = &request.key {
        step.run_unit(|step| idempotency::store_response(step, key, &refused));
    }
    refused
}

/// Applies one request, unless its idempotency key already has a stored response.
fn apply_idempotently(step: &mut ApplyContext, request: &CommandRequest) -> CommandResponse {
    // This comes first, so that an anonymous request neither reads a stored response nor uses up its key.
    if let Err(refusal) = authorize::check_anonymous(step, &request.command) {
        return CommandResponse::Refused(refusal);
    }
    let Some(key) = &request.key else { return dispatch(step, &request.command) };
    match idempotency::find_response(step, key) {
        idempotency::KeyLookup::New => {
            let answer = dispatch(step, &request.command);
            idempotency::store_response(step, key, &answer);
            answer
        }
        idempotency::KeyLookup::Replay(answer) => {
            idempotency::record_use(step, key);
            answer
        }
        idempotency::KeyLookup::Rejected(refusal) => CommandResponse::Refused(refusal),
    }
}

fn dispatch(step: &mut ApplyContext, command: &Command) -> CommandResponse {
    let answer = match command {
        Command::Tick { hold_wall } => commands::lease::expire::tick(step, *hold_wall),
        Command::Submit { jobs, atomic } => commands::submit::submit(step, jobs, *atomic, OnConflict::Keep),
        Command::SubmitOnce { jobs, atomic } => {
            commands::submit::submit(step, jobs, *atomic, OnConflict::SkipSucceeded)
        }
        Command::SubmitAgain { jobs, atomic, earlier } => commands::submit::resubmit(step, jobs, *atomic, *earlier),
        Command::Claim(claim) => commands::placement::claim::claim(step, claim),
        Command::Leases { items, claim } => commands::lease::batch::apply_lease_calls(step, items, claim.as_ref()),
        Command::Cancel { ids, how, reason } => commands::cancel::cancel(step, ids, *how, reason.as_deref()),
        Command::Kick { ids } => commands::kick::kick(step, ids),
        Command::Bury { ids, reason } => commands::bury::bury(step, ids, reason.as_deref()),
        Command::Priority { ids, priority } => commands::priority::set_priority(step, ids, *priority),
        Command::Archive { ids } => commands::archive::archive(step, ids),
        Command::Autoarchive(wanted) => commands::autoarchive::autoarchive(step, wanted),
        Command::Delete { ids } => commands::delete::delete(step, ids),
        Command::Edit { id, edit } => commands::edit::edit(step, *id, edit, false),
        Command::EditNeeds { id, edit } => commands::edit::edit(step, *id, edit, true),
        Command::Signal { id, signal } => commands::workflow::signal::send(step, *id, signal),
        Command::EndBatch { group } => commands::batch::end(step, group),
        Command::Drain { drained, reason } => commands::admin::drain::drain(step, *drained, reason.as_deref()),
        Command::Pause { queue, paused } => commands::admin::pause::pause(step, queue.as_ref(), *paused),
        Command::PauseFor { queue, for_ms } => commands::admin::pause::pause_for(step, queue.as_ref(), *for_ms),
        Command::Pool(change) => commands::admin::pool::update_pool(step, change),
        Command::Limit { name, max } => {
            commands::admin::limit::change_limit(step, name, &LimitChange { max: Some(*max), ..LimitChange::default() })
        }
        Command::EditLimit { name, change } => commands::admin::limit::change_limit(step, name, change),
        Command::Fair { queue, fair } => commands::admin::fair::set_fair(step, queue, *fair),
        Command::PauseWorker { id, paused } => commands::evict::pause_worker(step, id, *paused),
        Command::PauseDevices { worker, gpus, paused } => {
            commands::placement::devices::pause(step, worker, gpus, *paused)
        }
        Command::Policy(change) => commands::admin::settings::update_settings(step, change),
        Command::Worker(change) => commands::worker::change_worker(step, change),
        Command::Environment { digest, value } => {
            commands::submit::environment::store_environment(step, *digest, value)
        }
        Command::Schedule(change) => commands::schedule::change_schedule(step, change),
        Command::Forget { resource_group } => commands::placement::learn::remove_resource_group(step, resource_group),
        Command::ForgetQueue { queue } => commands::totals::remove_queue_totals(step, queue),
        Command::PolicyAndFailureCommand(change, command) => {
            commands::notices::set_command(step, change, command.as_ref())
        }
        Command::Tell(notifications) => commands::notices::submit_notifications(step, notifications),
        Command::Token(change) => commands::admin::access::change_token(step, change),
        Command::AuthMode(mode) => commands::admin::access::set_auth_mode(step, *mode),
        Command::As(token, command) => authorize::run_authorized(step, token, command, dispatch),
        Command::Anonymous(command) => return dispatch(step, command),
        Command::Chunk { command, ids, versions, next } => {
            let changed = commands::bulk::changed_jobs(step, ids, versions);
            let answer = match changed.is_empty() {
                true => dispatch(step, command),
                false => dispatch(step, &command.without(&changed)),
            };
            commands::bulk::merge_results(ids, &changed, answer, *next)
        }
        Command::IfVersion { id, version, command } => match commands::edit::check_version(step, *id, *version) {
            Ok(()) => dispatch(step, command),
            Err(refusal) => CommandResponse::Refused(refusal),
        },
    };
    wake::dependents(step);
    commands::workflow::cancel_orphans(step);
    let state = &mut *step.state;
    state.finish_request();
    state.ended_index.refresh(&state.changes, step.rows);
    answer
}
