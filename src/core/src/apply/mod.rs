//! Applies a log entry and produces a response for each of its requests. Start reading here.

pub mod dry_run;
mod idempotency;
mod idle_claim;

use raftq_types::{
    applied::{ApplyResult, CommandResponse},
    command::{
        Command, CommandRequest, IdempotencyKey, LimitChange, QueueEntry,
        panic_record::{self, ApplyUnits},
    },
    ids::Index,
    job::OnConflict,
    remainder::POSTPONED,
};

use self::idempotency::KeyLookup;
use crate::{
    commands::{self, edit::NeedsIntent, lease::expire::WallClockTrust, submit::Atomicity},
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

        let responses =
            entry.requests.iter().map(|request| apply_request(&mut context, request).for_level(rules)).collect();
        let activity = std::mem::take(&mut context.activity);
        let effects = context.into_effects();

        // The unit tracking is only needed after a panic.
        self.units = ApplyUnits::default();
        ApplyResult { answers: responses, effects, activity }
    }
}

fn apply_request(context: &mut ApplyContext, request: &CommandRequest) -> CommandResponse {
    context.principal = request.principal.clone();
    context.state.units.next_request();
    if let Some(response) = context.run_unit(|context| apply_idempotently(context, request)) {
        return response;
    }

    // The request was skipped because it caused a panic. Storing the rejection keeps a retry from causing another.
    let rejection = CommandResponse::Refused(panic_record::panic_rejection());
    if let Some(key) = &request.key {
        context.run_unit(|context| idempotency::store_response(context, key, &rejection));
    }
    rejection
}

/// Applies one request, unless its idempotency key already has a stored response.
fn apply_idempotently(context: &mut ApplyContext, request: &CommandRequest) -> CommandResponse {
    // This comes first, so that an anonymous request neither reads a stored response nor uses up its key.
    if let Err(refusal) = authorize::check_anonymous(context, &request.command) {
        return CommandResponse::Refused(refusal);
    }

    let Some(key) = &request.key else { return dispatch_within_budget(context, &request.command) };
    match idempotency::find_response(context, key) {
        KeyLookup::New => {
            let response = dispatch_within_budget(context, &request.command);
            idempotency::store_response(context, key, &response);
            response
        }
        KeyLookup::Replay(partial) if partial.is_partial() => resume(context, key, &request.command, partial),
        KeyLookup::Replay(response) => {
            idempotency::record_use(context, key);
            response
        }
        KeyLookup::Rejected(refusal) => CommandResponse::Refused(refusal),
    }
}

/// Applies the part of a command for which an earlier entry had no budget, and combines the responses.
fn resume(
    context: &mut ApplyContext,
    key: &IdempotencyKey,
    command: &Command,
    partial: CommandResponse,
) -> CommandResponse {
    let remainder = dispatch_within_budget(context, &command.remainder(&partial));
    if remainder.has_not_begun() {
        return remainder;
    }

    let response = partial.completed_by(remainder);
    idempotency::store_response(context, key, &response);
    response
}

fn dispatch_within_budget(context: &mut ApplyContext, command: &Command) -> CommandResponse {
    if !context.has_budget() && !command.is_urgent() {
        return CommandResponse::Refused(POSTPONED);
    }
    dispatch(context, command)
}

/// Runs a command, and then applies its consequences so that the next request sees them.
fn dispatch(context: &mut ApplyContext, command: &Command) -> CommandResponse {
    let response = match command {
        Command::Tick { hold_wall: false } => commands::lease::expire::tick(context, WallClockTrust::Trusted),
        Command::Tick { hold_wall: true } => commands::lease::expire::tick(context, WallClockTrust::Untrusted),
        Command::Submit { jobs, atomic } => {
            commands::submit::submit(context, jobs, Atomicity::from_flag(*atomic), OnConflict::Keep)
        }
        Command::SubmitOnce { jobs, atomic } => {
            commands::submit::submit(context, jobs, Atomicity::from_flag(*atomic), OnConflict::SkipSucceeded)
        }
        Command::SubmitAgain { jobs, atomic, earlier } => {
            commands::submit::resubmit(context, jobs, Atomicity::from_flag(*atomic), *earlier)
        }
        Command::Outbox { name, change } => commands::outbox::change_outbox(context, name, change),
        Command::Claim(claim) => commands::placement::claim::claim(context, claim),
        Command::Leases { items, claim } => commands::lease::batch::apply_lease_calls(context, items, claim.as_ref()),
        Command::Cancel { ids, how, reason } => commands::cancel::cancel(context, ids, *how, reason.as_deref()),
        Command::Requeue { ids } => commands::requeue::requeue(context, ids),
        Command::Hold { ids, reason } => commands::hold::hold(context, ids, reason.as_deref()),
        Command::Priority { ids, priority } => commands::priority::set_priority(context, ids, *priority),
        Command::Archive { ids } => commands::archive::archive(context, ids),
        Command::Autoarchive(wanted) => commands::autoarchive::autoarchive(context, wanted),
        Command::Delete { ids } => commands::delete::delete(context, ids, commands::delete::PendingUndos::Reject),
        Command::ForceDelete { ids } => commands::delete::delete(context, ids, commands::delete::PendingUndos::Discard),
        Command::AcceptCode { ids } => commands::workflow::divergence::accept_code(context, ids),
        Command::Edit { id, edit } => commands::edit::edit(context, *id, edit, NeedsIntent::Inferred),
        Command::EditNeeds { id, edit } => commands::edit::edit(context, *id, edit, NeedsIntent::Restated),
        Command::Signal { id, signal } => commands::workflow::signal::send(context, *id, signal),
        Command::EditAndRestart { id, edit, restates_needs, step } => {
            let intent = if *restates_needs { NeedsIntent::Restated } else { NeedsIntent::Inferred };
            commands::workflow::restarting_edit::edit_and_restart(context, *id, edit, intent, step)
        }
        Command::SignalStep { id, op, step, signal } => {
            commands::workflow::step_signal::send(context, *id, *op, step, signal)
        }
        Command::SignalByKey { unique, signal, job } => {
            commands::workflow::signal::send_by_key(context, unique, signal, job.as_ref())
        }
        Command::RetryFrom { id, step } => commands::workflow::retry_from::retry_from(context, *id, step),
        Command::EndBatch { group } => commands::batch::end(context, group),
        Command::StartBatch { group, sender, only_for_run } => {
            commands::batch::start(context, group, *sender, *only_for_run)
        }
        Command::ReplaceMembers { group, replacements } => commands::batch::replace(context, group, None, replacements),
        Command::ReplaceMembersFromJob { group, sender, replacements } => {
            commands::batch::replace(context, group, Some(*sender), replacements)
        }
        Command::Drain { drained, reason } => commands::admin::drain::drain(context, *drained, reason.as_deref()),
        Command::Pause { queue, paused } => commands::admin::pause::pause(context, queue.as_ref(), *paused),
        Command::PauseFor { queue, for_ms } => commands::admin::pause::pause_for(context, queue.as_ref(), *for_ms),
        Command::Pool(change) => commands::admin::pool::update_pool(context, change),
        Command::Limit { name, max } => {
            let change = LimitChange { max: Some(*max), ..LimitChange::default() };
            commands::admin::limit::change_limit(context, name, &change)
        }
        Command::EditLimit { name, change } => commands::admin::limit::change_limit(context, name, change),
        Command::CreateLimit { name, change } => commands::admin::limit::create_limit(context, name, change),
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
        Command::DeployWithQueues(deploy, queues) => commands::deploy::deploy_with_queues(context, deploy, queues),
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

        // The remaining commands wrap another command.
        Command::As(token, command) => authorize::run_authorized(context, token, command, dispatch),
        Command::Anonymous(command) => return dispatch(context, command),
        Command::Chunk { command, ids, versions, next } => {
            let skipped = commands::bulk::skipped_jobs(context, ids, versions);
            let response = if skipped.is_empty() {
                dispatch(context, command)
            } else {
                dispatch(context, &command.without(&skipped.keys().copied().collect()))
            };
            commands::bulk::merge_results(ids, &skipped, response, *next)
        }
        Command::IfVersion { id, version, command } => match commands::edit::check_version(context, *id, *version) {
            Ok(()) => dispatch(context, command),
            Err(refusal) => CommandResponse::Refused(refusal),
        },
    };

    finish_request(context);
    response
}

fn finish_request(context: &mut ApplyContext) {
    commands::settle::settle(context);

    // The derived indexes catch up once per request instead of once per job.
    let state = &mut *context.state;
    state.finish_request();
    state.ended_index.refresh(&state.changes, context.rows);
}
