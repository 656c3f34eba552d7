//! An entry of the log comes in, and an answer for each of its requests goes out. Start reading here.

mod answers;

use crate::queue::{
    model::{
        applied::{Answer, Applied},
        command::{Command, Entry, Request},
        faults::{self, Pieces},
        ids::Index,
    },
    rows::Rows,
    state::State,
    step::{Step, judge, wake},
    verbs::{self, submit::Succeeded},
};

impl State {
    /// Applies one entry of the log. The result depends only on the state, the rows and the entry.
    ///
    /// `rows` are the rows as of the last [`State::take_changes`] that was stored.
    pub fn apply(&mut self, rows: &dyn Rows, index: Index, entry: &Entry) -> Applied {
        self.apply_pieces(rows, index, entry, Pieces::default())
    }

    /// The same, but some pieces of the entry may be left out ([`faults`]).
    pub fn apply_pieces(&mut self, rows: &dyn Rows, index: Index, entry: &Entry, pieces: Pieces) -> Applied {
        self.pieces = pieces;
        let mut step = Step::begin(self, rows, index, entry);
        let answers = entry.requests.iter().map(|request| answer(&mut step, request)).collect();
        let effects = step.end();
        // Only after a panic does anyone ask for them.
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
    let refused = Answer::Refused(faults::refusal());
    if let Some(key) = &request.key {
        step.piece(|step| answers::keep(step, key, &refused));
    }
    refused
}

/// Applies one request: looks its key up first, then runs its verb.
fn answer_once(step: &mut Step, request: &Request) -> Answer {
    let Some(key) = &request.key else { return dispatch(step, &request.command) };
    match answers::look_up(step, key) {
        answers::Seen::First => {
            let answer = dispatch(step, &request.command);
            answers::keep(step, key, &answer);
            answer
        }
        answers::Seen::Answered(answer) => {
            answers::note_use(step, key);
            answer
        }
        answers::Seen::Refused(refusal) => Answer::Refused(refusal),
    }
}

fn dispatch(step: &mut Step, command: &Command) -> Answer {
    let answer = match command {
        Command::Tick { hold_wall } => verbs::expire::tick(step, *hold_wall),
        Command::Submit { jobs, atomic } => verbs::submit::submit(step, jobs, *atomic, Succeeded::RunAgain),
        Command::SubmitOnce { jobs, atomic } => verbs::submit::submit(step, jobs, *atomic, Succeeded::AreDone),
        Command::SubmitAgain { jobs, atomic, earlier } => verbs::submit::submit_again(step, jobs, *atomic, *earlier),
        Command::Claim(claim) => verbs::claim::claim(step, claim),
        Command::Leases { items, claim } => verbs::leases::leases(step, items, claim.as_ref()),
        Command::Cancel { ids, how, reason } => verbs::cancel::cancel(step, ids, *how, reason.as_deref()),
        Command::Kick { ids } => verbs::kick::kick(step, ids),
        Command::Bury { ids, reason } => verbs::bury::bury(step, ids, reason.as_deref()),
        Command::Priority { ids, priority } => verbs::priority::priority(step, ids, *priority),
        Command::Archive { ids } => verbs::archive::archive(step, ids),
        Command::Autoarchive(wanted) => verbs::autoarchive::autoarchive(step, wanted),
        Command::Delete { ids } => verbs::delete::delete(step, ids),
        Command::Edit { id, edit } => verbs::edit::edit(step, *id, edit, false),
        Command::EditNeeds { id, edit } => verbs::edit::edit(step, *id, edit, true),
        Command::Drain { drained, reason } => verbs::drain::drain(step, *drained, reason.as_deref()),
        Command::Pause { queue, paused } => verbs::pause::pause(step, queue.as_ref(), *paused),
        Command::PauseFor { queue, for_ms } => verbs::pause::pause_for(step, queue.as_ref(), *for_ms),
        Command::Pool(change) => verbs::pool::pool(step, change),
        Command::Limit { name, max } => verbs::limit::limit(step, name, *max),
        Command::Policy(change) => verbs::settings::settings(step, change),
        Command::Worker(change) => verbs::worker::worker(step, change),
        Command::Environment { digest, value } => verbs::environment::environment(step, *digest, value),
        Command::Schedule(change) => verbs::schedule::schedule(step, change),
        Command::Forget { resource_group } => verbs::learn::forget(step, resource_group),
        Command::ForgetQueue { queue } => verbs::totals::forget(step, queue),
        Command::PolicyAndFailureCommand(change, command) => {
            verbs::notices::set_command(step, change, command.as_ref())
        }
        Command::Tell(told) => verbs::notices::tell(step, told),
        Command::Token(change) => verbs::access::change(step, change),
        Command::AuthMode(mode) => verbs::access::set_mode(step, *mode),
        Command::As(token, command) => judge::carry_out(step, token, command, dispatch),
        Command::Chunk { command, ids, versions, next } => {
            let changed = verbs::chunk::changed(step, ids, versions);
            let answer = match changed.is_empty() {
                true => dispatch(step, command),
                false => dispatch(step, &command.without(&changed)),
            };
            verbs::chunk::answer(ids, &changed, answer, *next)
        }
        Command::IfVersion { id, version, command } => match verbs::edit::check_version(step, *id, *version) {
            Ok(()) => dispatch(step, command),
            Err(refusal) => Answer::Refused(refusal),
        },
    };
    wake::dependents(step);
    let state = &mut *step.state;
    state.ended_index.refresh(&state.changes, step.rows);
    answer
}
