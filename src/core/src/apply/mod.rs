//! Applies a log entry and produces a response for each of its requests. Start reading here.

mod idempotency;

use raftq_types::{
    applied::{Answer, Applied},
    command::{
        Command, Entry, Request,
        panic_record::{self, Pieces},
    },
    ids::Index,
};

use crate::{
    commands::{self, submit::Succeeded},
    rows::Rows,
    state::State,
    step::{Step, authorize, wake},
};

impl State {
    /// Applies one log entry. The result depends only on the state, the rows and the entry.
    ///
    /// `rows` must include the last [`State::take_changes`] that was stored.
    pub fn apply(&mut self, rows: &dyn Rows, index: Index, entry: &Entry) -> Applied {
        self.apply_pieces(rows, index, entry, Pieces::default())
    }

    /// Like `apply`, but can skip units of the entry that caused a panic ([`faults`]).
    pub fn apply_pieces(&mut self, rows: &dyn Rows, index: Index, entry: &Entry, pieces: Pieces) -> Applied {
        self.pieces = pieces;
        let mut step = Step::begin(self, rows, index, entry);
        let answers = entry.requests.iter().map(|request| answer(&mut step, request)).collect();
        let effects = step.end();
        // The unit tracking is only needed after a panic.
        self.pieces = Pieces::default();
        Applied { answers, effects }
    }
}

fn answer(step: &mut Step, request: &Request) -> Answer {
    step.principal = request.principal.clone();
    step.state.pieces.next_request();
    if let Some(answer) = step.piece(|step| answer_once(step, request)) {
        return answer;
    }
    let refused = Answer::Refused(panic_record::refusal());
    if let Some(key) = &request.key {
        step.piece(|step| idempotency::keep(step, key, &refused));
    }
    refused
}

/// Applies one request, unless its idempotency key already has a stored response.
fn answer_once(step: &mut Step, request: &Request) -> Answer {
    let Some(key) = &request.key else { return dispatch(step, &request.command) };
    match idempotency::look_up(step, key) {
        idempotency::Seen::First => {
            let answer = dispatch(step, &request.command);
            idempotency::keep(step, key, &answer);
            answer
        }
        idempotency::Seen::Answered(answer) => {
            idempotency::note_use(step, key);
            answer
        }
        idempotency::Seen::Refused(refusal) => Answer::Refused(refusal),
    }
}

fn dispatch(step: &mut Step, command: &Command) -> Answer {
    let answer = match command {
        Command::Tick { hold_wall } => commands::lease::expire::tick(step, *hold_wall),
        Command::Submit { jobs, atomic } => commands::submit::submit(step, jobs, *atomic, Succeeded::RunAgain),
        Command::SubmitOnce { jobs, atomic } => commands::submit::submit(step, jobs, *atomic, Succeeded::AreDone),
        Command::SubmitAgain { jobs, atomic, earlier } => commands::submit::submit_again(step, jobs, *atomic, *earlier),
        Command::Claim(claim) => commands::placement::claim::claim(step, claim),
        Command::Leases { items, claim } => commands::lease::batch::leases(step, items, claim.as_ref()),
        Command::Cancel { ids, how, reason } => commands::cancel::cancel(step, ids, *how, reason.as_deref()),
        Command::Kick { ids } => commands::kick::kick(step, ids),
        Command::Bury { ids, reason } => commands::bury::bury(step, ids, reason.as_deref()),
        Command::Priority { ids, priority } => commands::priority::priority(step, ids, *priority),
        Command::Archive { ids } => commands::archive::archive(step, ids),
        Command::Autoarchive(wanted) => commands::autoarchive::autoarchive(step, wanted),
        Command::Delete { ids } => commands::delete::delete(step, ids),
        Command::Edit { id, edit } => commands::edit::edit(step, *id, edit, false),
        Command::EditNeeds { id, edit } => commands::edit::edit(step, *id, edit, true),
        Command::Drain { drained, reason } => commands::admin::drain::drain(step, *drained, reason.as_deref()),
        Command::Pause { queue, paused } => commands::admin::pause::pause(step, queue.as_ref(), *paused),
        Command::PauseFor { queue, for_ms } => commands::admin::pause::pause_for(step, queue.as_ref(), *for_ms),
        Command::Pool(change) => commands::admin::pool::pool(step, change),
        Command::Limit { name, max } => commands::admin::limit::limit(step, name, *max),
        Command::Policy(change) => commands::admin::settings::settings(step, change),
        Command::Worker(change) => commands::worker::worker(step, change),
        Command::Environment { digest, value } => commands::submit::environment::environment(step, *digest, value),
        Command::Schedule(change) => commands::schedule::schedule(step, change),
        Command::Forget { resource_group } => commands::placement::learn::forget(step, resource_group),
        Command::ForgetQueue { queue } => commands::totals::forget(step, queue),
        Command::PolicyAndFailureCommand(change, command) => {
            commands::notices::set_command(step, change, command.as_ref())
        }
        Command::Tell(told) => commands::notices::tell(step, told),
        Command::Token(change) => commands::admin::access::change(step, change),
        Command::AuthMode(mode) => commands::admin::access::set_mode(step, *mode),
        Command::As(token, command) => authorize::carry_out(step, token, command, dispatch),
        Command::Chunk { command, ids, versions, next } => {
            let changed = commands::bulk::changed(step, ids, versions);
            let answer = match changed.is_empty() {
                true => dispatch(step, command),
                false => dispatch(step, &command.without(&changed)),
            };
            commands::bulk::answer(ids, &changed, answer, *next)
        }
        Command::IfVersion { id, version, command } => match commands::edit::check_version(step, *id, *version) {
            Ok(()) => dispatch(step, command),
            Err(refusal) => Answer::Refused(refusal),
        },
    };
    wake::dependents(step);
    let state = &mut *step.state;
    state.ended_index.refresh(&state.changes, step.rows);
    answer
}
