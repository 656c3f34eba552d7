//! The holder of leases: it runs the jobs, collects what their commands send, and reports to the queue. It keeps each
//! call until the queue has accepted it, and tells a lost lease from all other failures. The built-in pool and remote
//! workers (`raftq worker`) both use it, so each fault is fixed in one place.
//!
//! ```text
//!              Grant                    RunEvent
//!   queue ───────────► LeaseTable ◄─────────────── LeaseRuns ──► Runner ──► commands
//!         ◄─────────── (pure)      ───────────────►
//!          LeaseCall                 stop, interrupt
//! ```
//!
//! Three things differ, and are left to the pool and the remote worker:
//!
//! | | pool on the leader | remote worker |
//! |---|---|---|
//! | how long a lease lasts | as long as the node leads | until its deadline, which each touch renews |
//! | after a lost answer | the pool looks at the state | the client repeats the request under the same key |
//! | when a granted job may start | at once, or once a slot is free | after a long poll, once the queue has confirmed the start |

mod refusal;
mod request;
mod runs;
mod table;

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use futures::FutureExt;

/// The types of the queue that a holder needs, for modules that may not import the queue.
pub use crate::queue::{applied::LeaseState, job::CancelSignal};
pub use refusal::{Meaning, Refused};
pub use runs::{AskOthers, HadElsewhere, RunEvent};
pub use table::{Grant, GrantState, Instruction, LeaseTable};

use self::runs::LeaseRuns;
use super::{
    Handle, Outcome, Report, Runner, Task, Updates,
    lease_actions::{self, Finish},
};
use crate::queue::{
    command::LeaseAction,
    ids::{JobId, LeaseId},
};

/// How long to collect log lines and progress before a touch carries them.
const GATHER: Duration = Duration::from_millis(100);

/// One call under a lease. The holder keeps it until the queue has answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseCall {
    pub job: JobId,
    pub lease: LeaseId,
    /// The specs of a success are not in here but in `children`.
    pub action: LeaseAction,
    /// Specs of jobs that a successful command left, one text each. The pool and the remote worker encode them
    /// differently.
    pub children: Vec<String>,
}

impl LeaseCall {
    pub fn is_touch(&self) -> bool {
        matches!(self.action, LeaseAction::Touch { .. })
    }

    /// Whether the lease ends when the queue accepts this call.
    fn ends_lease(&self) -> bool {
        !matches!(self.action, LeaseAction::Touch { .. } | LeaseAction::Start { .. })
    }
}

/// What has ended since the last call of [`LeaseHolder::hear`].
#[derive(Debug, Default)]
pub struct Ended {
    pub leases: Vec<LeaseId>,
    /// A slot or memory was freed, so a job that did not fit before may fit now.
    pub leaves_room: bool,
    /// For whoever looks after this machine.
    pub complaint: Option<String>,
}

/// So many jobs in a row could not be started here when the holder complains, and again after as many more.
const COMPLAINT_EVERY: u32 = 3;

pub struct LeaseHolder {
    table: LeaseTable,
    runs: LeaseRuns,
    /// Leases whose commands have sent something that the next touch is to carry.
    talking: BTreeSet<LeaseId>,
    /// Leases for whose next touch the holder itself has something to add.
    noted: BTreeSet<LeaseId>,
    touch_at: Option<Instant>,
    /// How many jobs in a row could not be started, perhaps because this machine lacks something.
    not_started: u32,
    /// From TERM to KILL for a command whose lease is lost.
    loss_grace: Duration,
    /// Touches carry what commands write to their streams.
    sends_output: bool,
}

impl LeaseHolder {
    pub fn new(runner: Runner, loss_grace: Duration) -> Self {
        Self {
            table: LeaseTable::default(),
            runs: LeaseRuns::new(runner, None),
            talking: BTreeSet::new(),
            noted: BTreeSet::new(),
            touch_at: None,
            not_started: 0,
            loss_grace,
            sends_output: false,
        }
    }

    /// Asks others about what a command lacked, before the queue is told of the failure.
    pub fn asking_others(self, runner: Runner, ask_others: AskOthers) -> Self {
        Self { runs: LeaseRuns::new(runner, Some(ask_others)), ..self }
    }

    /// Lets touches carry output, for a worker that the leader can't ask for it. A last touch beside the finish carries
    /// what the report leaves out.
    pub fn sending_output(self) -> Self {
        Self { sends_output: true, ..self }
    }

    pub fn table(&self) -> &LeaseTable {
        &self.table
    }

    /// Runs a job that [`Instruction::Run`] named.
    pub fn start(&mut self, task: Task) -> Handle {
        self.runs.start(task)
    }

    /// Removes a granted job that was deleted before it could start.
    pub fn forget(&mut self, lease: LeaseId) {
        self.table.forget(lease);
        self.runs.forget(lease);
    }

    /// See [`LeaseTable::reserve`].
    pub fn reserve(&mut self, grant: Grant, start: LeaseAction) {
        self.table.reserve(grant, start);
    }

    /// See [`LeaseTable::give_back`].
    pub fn give_back(&mut self, grant: Grant, release: LeaseAction) {
        self.table.give_back(grant, release);
    }

    /// See [`LeaseTable::wait`].
    pub fn wait(&mut self, lease: LeaseId) {
        self.table.wait(lease);
    }

    /// See [`LeaseTable::begin`]. [`Self::start`] is to follow.
    pub fn begin(&mut self, lease: LeaseId) {
        self.table.begin(lease, std::process::id());
    }

    /// See [`LeaseTable::decline`].
    pub fn decline(&mut self, lease: LeaseId) {
        self.table.decline(lease);
    }

    /// The next event of a command. Waits for ever while none runs.
    pub async fn next_event(&mut self) -> RunEvent {
        self.runs.next().await
    }

    /// Handles an event and all that have arrived with it. The supervisor reports many ends at once, and one request is
    /// to report them to the queue.
    pub async fn hear(&mut self, event: RunEvent) -> Ended {
        let mut ended = Ended::default();
        self.hear_one(event, &mut ended);
        tokio::task::yield_now().await;
        while let Some(event) = self.runs.next().now_or_never() {
            self.hear_one(event, &mut ended);
        }
        ended
    }

    /// Handles an event alone, for a holder whose next job should not wait until others have arrived.
    pub fn hear_at_once(&mut self, event: RunEvent) -> Ended {
        let mut ended = Ended::default();
        self.hear_one(event, &mut ended);
        ended
    }

    fn hear_one(&mut self, event: RunEvent, ended: &mut Ended) {
        match event {
            RunEvent::LivesOn(lease) => self.name(lease),
            RunEvent::Told(lease) => self.will_touch(lease),
            RunEvent::Ended(lease, report, had_elsewhere) => {
                ended.complaint = self.complaint(&report).or(ended.complaint.take());
                ended.leaves_room |= self.ended(lease, &report, had_elsewhere);
                ended.leases.push(lease);
            }
        }
    }

    /// The holder itself has something to add to the next touch of this lease.
    pub fn has_news(&mut self, lease: LeaseId) {
        self.noted.insert(lease);
        self.will_touch(lease);
    }

    fn will_touch(&mut self, lease: LeaseId) {
        self.talking.insert(lease);
        self.touch_at.get_or_insert_with(|| Instant::now() + GATHER);
    }

    fn complaint(&mut self, report: &Report) -> Option<String> {
        match report.outcome {
            Outcome::Success => self.not_started = 0,
            Outcome::Failure(reason) if reason.may_be_the_machine() || report.lacked_space() => {
                self.not_started += 1;
                if self.not_started.is_multiple_of(COMPLAINT_EVERY) {
                    let (jobs, last) = (self.not_started, report.error.as_deref().unwrap_or(reason.as_str()));
                    return Some(format!(
                        "{jobs} jobs in a row could not be started on this machine; the last: {last}"
                    ));
                }
            }
            Outcome::Failure(_) => {}
        }
        None
    }

    fn ended(&mut self, lease: LeaseId, report: &Report, HadElsewhere(had_elsewhere): HadElsewhere) -> bool {
        self.name(lease);
        self.talking.remove(&lease);
        self.noted.remove(&lease);
        let mut rest = self.runs.take_updates(lease);
        if rest.wants_touch() || (self.sends_output && self.runs.wrote_much(lease)) {
            let updates = std::mem::take(&mut rest);
            self.table.touch(lease, |number| lease_actions::touch(updates, number));
        }
        self.runs.forget(lease);
        self.table.ended(lease, |number, grant| {
            let mut finish = lease_actions::finish(report, rest, number, grant.reruns);
            if let LeaseAction::Failure { retryable, .. } = &mut finish.action
                && had_elsewhere
            {
                *retryable = Some(true);
            }
            finish
        })
    }

    /// Reports the process of the command. The claim could only name the holder's own process.
    fn name(&mut self, lease: LeaseId) {
        if let Some(pid) = self.runs.pid(lease) {
            self.table.name(lease, pid);
        }
    }

    /// When the next touch is due, if any command has sent something.
    pub fn touch_at(&self) -> Option<Instant> {
        self.touch_at
    }

    /// Builds touches from what commands have sent, if a touch is due or if a request goes anyway. Returns whether
    /// there is anything to send.
    pub fn gather(&mut self) -> bool {
        if self.touch_at.is_some_and(|at| at <= Instant::now()) || self.table.has_mail() {
            self.touch_at = None;
            let waiting = if self.talking.is_empty() { BTreeSet::new() } else { self.table.with_touch() };
            for lease in std::mem::take(&mut self.talking) {
                match waiting.contains(&lease) {
                    true => drop(self.talking.insert(lease)),
                    false => self.touch(lease, Updates::is_empty),
                }
            }
        }
        self.table.has_mail()
    }

    /// Touches a lease even if its command has sent nothing, unless a touch is already on its way.
    pub fn renew(&mut self, lease: LeaseId) {
        if !self.table.with_touch().contains(&lease) {
            self.talking.remove(&lease);
            self.touch(lease, |_| false);
        }
    }

    fn touch(&mut self, lease: LeaseId, is_needless: impl FnOnce(&Updates) -> bool) {
        self.name(lease);
        let updates = self.runs.take_updates(lease);
        if !self.noted.remove(&lease) && is_needless(&updates) {
            return;
        }
        self.table.touch(lease, |number| lease_actions::touch(updates, number));
    }

    /// Takes the next request. Pass its answer to [`Self::answered`], [`Self::refused`] or [`Self::unanswered`].
    pub fn send(&mut self) -> Vec<LeaseCall> {
        self.table.send()
    }

    /// Handles the answers: stops the commands that are to be stopped, and returns the other instructions.
    pub fn answered(&mut self, results: &[Result<LeaseState, Refused>], granted: &[Grant]) -> Vec<Instruction> {
        let instructions = self.table.answered(results, granted);
        self.rearm();
        self.obey(instructions)
    }

    /// The queue refused the request as a whole.
    pub fn refused(&mut self, refused: &Refused) -> Vec<Instruction> {
        let instructions = self.table.refused(refused);
        self.rearm();
        self.obey(instructions)
    }

    pub fn unanswered(&mut self) {
        self.table.unanswered();
    }

    /// Touches that waited for the answer to an earlier one are due now.
    fn rearm(&mut self) {
        if !self.talking.is_empty() {
            self.touch_at.get_or_insert_with(Instant::now);
        }
    }

    /// See [`LeaseTable::compare`].
    pub fn compare(&mut self, states: &[GrantState]) -> Vec<Instruction> {
        let instructions = self.table.compare(states);
        self.obey(instructions)
    }

    /// A user wants this job stopped.
    pub fn stop(&mut self, lease: LeaseId, signal: CancelSignal) {
        let instruction = self.table.stop(lease, signal);
        self.obey(instruction);
    }

    /// The lease has ended, and not by a call of this holder.
    pub fn lost(&mut self, lease: LeaseId) {
        let instruction = self.table.lost(lease);
        self.obey(instruction);
    }

    /// Stops a run because its holder stops. The queue is told that the run was interrupted.
    pub fn interrupt(&self, lease: LeaseId, grace: Duration) {
        self.runs.interrupt(lease, grace);
    }

    /// Stops commands as instructed, and returns the instructions that the caller must carry out.
    fn obey(&mut self, instructions: impl IntoIterator<Item = Instruction>) -> Vec<Instruction> {
        let mut others = Vec::new();
        for instruction in instructions {
            match instruction {
                Instruction::Stop(lease, signal) => self.runs.cancel(lease, signal),
                Instruction::Kill(lease) => self.runs.interrupt(lease, self.loss_grace),
                Instruction::Run(_) | Instruction::Renewed(_) | Instruction::Pause => others.push(instruction),
            }
        }
        others
    }
}
