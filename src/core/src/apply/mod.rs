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
    remainder::POSTPONED,
};

use crate::{
    commands,
    context::{ApplyContext, authorize},
    rows::RowReader,
    state::State,
};

impl State {
    /// Applies one log entry. The result depends only on the state, the rows and the entry.
    ///
    /// `rows` must include the last [`State::take_changes`] that was stored.
    pub fn apply(&mut self, rows: &dyn RowReader, index: Index, entry: &QueueEntry) -> ApplyResult {
        self.apply_units(rows, index, entry, ApplyUnits::default())
    }

    /// Like `apply`, but can skip units of the entry that caused a panic (`context::panic_isolation`).
    pub fn apply_units(
        &mut self,
        rows: &dyn RowReader,
        index: Index,
        entry: &QueueEntry,
        units: ApplyUnits,
    ) -> ApplyResult {
        self.units = units;
        let rules = self.rules();
        let mut context = ApplyContext::begin(self, rows, index, entry);
        let answers =
            entry.requests.iter().map(|request| apply_request(&mut context, request).for_level(rules)).collect();
        let activity = std::mem::take(&mut context.activity);
        let effects = context.into_effects();
        // The unit tracking is only needed after a panic.
        self.units = ApplyUnits::default();
        ApplyResult { answers, effects, activity }
    }
}

fn apply_request(context: &mut ApplyContext, request: &CommandRequest) -> CommandResponse {
    context.principal = request.principal.clone();
    context.state.units.next_request();
    if let Some(answer) = context.run_unit(|context| apply_idempotently(context, request)) {
        return answer;
    }
    let refused = CommandResponse::Refused(panic_record::panic_rejection());
    if let Some(key) = &request.key {
        context.run_unit(|context| idempotency::store_response(context, key, &refused));
    }
    refused
}

/// Applies one request, unless its idempotency key already has a stored response.
fn apply_idempotently(context: &mut ApplyContext, request: &CommandRequest) -> CommandResponse {
    // This comes first, so that an anonymous request neither reads a stored response nor uses up its key.
    if let Err(refusal) = authorize::check_anonymous(context, &request.command) {
        return CommandResponse::Refused(refusal);
    }
    let Some(key) = &request.key else { return dispatch_within_budget(context, &request.command) };
    match idempotency::find_response(context, key) {
        idempotency::KeyLookup::New => {
            let answer = dispatch_within_budget(context, &request.command);
            idempotency::store_response(context, key, &answer);
            answer
        }
        idempotency::KeyLookup::Replay(partial) if partial.is_partial() => {
            let rest = dispatch_within_budget(context, &request.command.remainder(&partial));
            if rest.has_not_begun() {
                return rest;
            }
            let answer = partial.completed_by(rest);
            idempotency::store_response(context, key, &answer);
            answer
        }
        idempotency::KeyLookup::Replay(answer) => {
            idempotency::record_use(context, key);
            answer
        }
        idempotency::KeyLookup::Rejected(refusal) => CommandResponse::Refused(refusal),
    }
}

fn dispatch_within_budget(context: &mut ApplyContext, command: &Command) -> CommandResponse {
    if !context.has_budget() && !command.is_urgent() {
        return CommandResponse::Refused(POSTPONED);
    }
    dispatch(context, command)
}

fn dispatch(context: &mut ApplyContext, command: &Command) -> CommandResponse {
    let answer = match command {
        Command::Tick { hold_wall } => commands::lease::expire::tick(context, *hold_wall),
        Command::Submit { jobs, atomic } => commands::submit::submit(context, jobs, *atomic, OnConflict::Keep),
        Command::SubmitOnce { jobs, atomic } => {
            commands::submit::submit(context, jobs, *atomic, OnConflict::SkipSucceeded)
        }
        Command::SubmitAgain { jobs, atomic, earlier } => commands::submit::resubmit(context, jobs, *atomic, *earlier),
        Command::Claim(claim) => commands::placement::claim::claim(context, claim),
        Command::Leases { items, claim } => commands::lease::batch::apply_lease_calls(context, items, claim.as_ref()),
        Command::Cancel { ids, how, reason } => commands::cancel::cancel(context, ids, *how, reason.as_deref()),
        Command::Kick { ids } => commands::kick::kick(context, ids),
        Command::Bury { ids, reason } => commands::bury::bury(context, ids, reason.as_deref()),
        Command::Priority { ids, priority } => commands::priority::set_priority(context, ids, *priority),
        Command::Archive { ids } => commands::archive::archive(context, ids),
        Command::Autoarchive(wanted) => commands::autoarchive::autoarchive(context, wanted),
        Command::Delete { ids } => commands::delete::delete(context, ids),
        Command::Edit { id, edit } => commands::edit::edit(context, *id, edit, false),
        Command::EditNeeds { id, edit } => commands::edit::edit(context, *id, edit, true),
        Command::Signal { id, signal } => commands::workflow::signal::send(context, *id, signal),
        Command::SignalByKey { unique, signal, job } => {
            commands::workflow::signal::send_by_key(context, unique, signal, job.as_ref())
        }
        Command::RetryFrom { id, step } => commands::workflow::retry_from::retry_from(context, *id, step),
        Command::EndBatch { group } => commands::batch::end(context, group),
        Command::StartBatch { group, sender, only_for_run } => {
            commands::batch::start(context, group, *sender, *only_for_run)
        }
        Command::ReplaceMembers { group, replacements } => commands::batch::replace(context, group, replacements),
        Command::Drain { drained, reason } => commands::admin::drain::drain(context, *drained, reason.as_deref()),
        Command::Pause { queue, paused } => commands::admin::pause::pause(context, queue.as_ref(), *paused),
        Command::PauseFor { queue, for_ms } => commands::admin::pause::pause_for(context, queue.as_ref(), *for_ms),
        Command::Pool(change) => commands::admin::pool::update_pool(context, change),
        Command::Limit { name, max } => commands::admin::limit::change_limit(
            context,
            name,
            &LimitChange { max: Some(*max), ..LimitChange::default() },
        ),
        Command::EditLimit { name, change } => commands::admin::limit::change_limit(context, name, change),
        Command::Fair { queue, fair } => commands::admin::fair::set_fair(context, queue, *fair),
        Command::PauseWorker { id, paused } => commands::evict::pause_worker(context, id, *paused),
        Command::PauseDevices { worker, gpus, paused } => {
            commands::placement::devices::pause(context, worker, gpus, *paused)
        }
        Command::Policy(change) => commands::admin::settings::update_settings(context, change),
        Command::Worker(change) => commands::worker::change_worker(context, change),
        Command::Environment { digest, value } => {
            commands::submit::environment::store_environment(context, *digest, value)
        }
        Command::Schedule(change) => commands::schedule::change_schedule(context, change),
        Command::Deploy(deploy) => commands::deploy::deploy(context, deploy),
        Command::Retention { queue, change } => commands::queue_retention::configure(context, queue, change),
        Command::Forget { resource_group } => {
            commands::placement::learn::remove_resource_group(context, resource_group)
        }
        Command::ForgetQueue { queue } => commands::totals::remove_queue_totals(context, queue),
        Command::PolicyAndFailureCommand(change, command) => {
            commands::notices::set_command(context, change, command.as_ref())
        }
        Command::Tell(notifications) => commands::notices::submit_notifications(context, notifications),
        Command::Token(change) => commands::admin::access::change_token(context, change),
        Command::AuthMode(mode) => commands::admin::access::set_auth_mode(context, *mode),
        Command::As(token, command) => authorize::run_authorized(context, token, command, dispatch),
        Command::Anonymous(command) => return dispatch(context, command),
        Command::Chunk { command, ids, versions, next } => {
            let skipped = commands::bulk::skipped_jobs(context, ids, versions);
            let answer = match skipped.is_empty() {
                true => dispatch(context, command),
                false => dispatch(context, &command.without(&skipped.keys().copied().collect())),
            };
            commands::bulk::merge_results(ids, &skipped, answer, *next)
        }
        Command::IfVersion { id, version, command } => match commands::edit::check_version(context, *id, *version) {
            Ok(()) => dispatch(context, command),
            Err(refusal) => CommandResponse::Refused(refusal),
        },
    };
    commands::settle::settle(context);
    let state = &mut *context.state;
    state.finish_request();
    state.ended_index.refresh(&state.changes, context.rows);
    answer
}
