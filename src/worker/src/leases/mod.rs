//! The lease holder, which runs jobs, collects updates from their commands, and reports to the queue. The holder
//! retains each call until the queue accepts it, and distinguishes a lost lease from all other failures. The built-in
//! pool and remote workers (`raftq worker`) share this code, so each bug is fixed in one place.
//!
//! ```text
//!              Grant                    RunEvent
//!   queue ───────────► LeaseTable ◄─────────────── LeaseRuns ──► Runner ──► commands
//!         ◄─────────── (pure)      ───────────────►
//!          LeaseCall                 stop, interrupt
//! ```
//!
//! The pool and the remote worker each handle three things differently:
//!
//! | | Pool on the leader | Remote worker |
//! |---|---|---|
//! | Lease duration | While the node is the leader | Until a deadline, which each touch renews |
//! | After a lost response | The pool reads the state | The client retries with the same idempotency key |
//! | A granted job starts | As soon as a slot is free | After a long poll, once the queue confirms the start |

pub mod actions;
mod batch_limit;
mod rejection;
mod table;
mod tasks;

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use futures::FutureExt;

/// The types of the queue that a holder needs, for modules that may not import the queue.
pub use raftq_types::{applied::LeaseState, job::CancelSignal};
pub use rejection::{Meaning, Refused};
pub use table::{Grant, GrantState, Instruction, LeaseTable};
pub use tasks::{AskOthers, HadElsewhere, RunEvent};

use raftq_types::{
    command::LeaseAction,
    ids::{JobId, LeaseId},
};

use self::tasks::LeaseRuns;
use super::{Handle, Outcome, Report, Runner, Task, Updates, leases::actions::Finish};

/// How long to collect log lines and progress before a touch carries them.
const GATHER: Duration = Duration::from_millis(100);

/// One call under a lease. The holder retains the call until the queue responds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseCall {
    pub job: JobId,
    pub lease: LeaseId,
    /// For a success, the specs of child jobs are in `children` instead of the action.
    pub action: LeaseAction,
    /// The specs of the jobs that a successful command submitted, one string each. The pool and the remote worker
    /// encode them differently.
    pub children: Vec<String>,
}

impl LeaseCall {
    pub fn is_touch(&self) -> bool {
        matches!(self.action, LeaseAction::Touch { .. })
    }

    /// Whether accepting this call terminates the lease.
    fn ends_lease(&self) -> bool {
        !matches!(self.action, LeaseAction::Touch { .. } | LeaseAction::Start { .. })
    }
}

/// The runs that have finished since the last call to [`LeaseHolder::hear`].
#[derive(Debug, Default)]
pub struct Ended {
    pub leases: Vec<LeaseId>,
    /// A slot or memory was freed, so a job that did not fit before may fit now.
    pub leaves_room: bool,
    /// A warning for the machine's operator.
    pub complaint: Option<String>,
}

/// The holder warns each time this many consecutive jobs fail to start.
const COMPLAINT_EVERY: u32 = 3;

pub struct LeaseHolder {
    table: LeaseTable,
    runs: LeaseRuns,
    /// Leases with updates for the next touch.
    talking: BTreeSet<LeaseId>,
    /// Leases for whose next touch the holder itself has something to add.
    noted: BTreeSet<LeaseId>,
    touch_at: Option<Instant>,
    /// The number of consecutive jobs that failed to start, possibly because something is missing on this machine.
    not_started: u32,
    /// From TERM to KILL for a command whose lease is lost.
    loss_grace: Duration,
    /// Whether touches carry command output.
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

    /// Makes the holder check whether another machine has a command's missing files before reporting the failure.
    pub fn asking_others(self, runner: Runner, ask_others: AskOthers) -> Self {
        Self { runs: LeaseRuns::new(runner, Some(ask_others)), ..self }
    }

    /// Makes touches carry output, for a worker from which the leader cannot request it. A final touch, sent with the
    /// finish, carries the output that the report omits.
    pub fn sending_output(self) -> Self {
        Self { sends_output: true, ..self }
    }

    pub fn table(&self) -> &LeaseTable {
        &self.table
    }

    /// Runs a job in response to [`Instruction::Run`].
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

    /// See [`LeaseTable::begin`]. Call [`Self::start`] next.
    pub fn begin(&mut self, lease: LeaseId) {
        self.table.begin(lease, std::process::id());
    }

    /// See [`LeaseTable::decline`].
    pub fn decline(&mut self, lease: LeaseId) {
        self.table.decline(lease);
    }

    /// Returns the next event of a command. Waits indefinitely while no command is running.
    pub async fn next_event(&mut self) -> RunEvent {
        self.runs.next().await
    }

    /// Handles an event and all other events that are ready. The supervisor reports exits in batches, and a single
    /// request should report each batch to the queue.
    pub async fn hear(&mut self, event: RunEvent) -> Ended {
        let mut ended = Ended::default();
        self.hear_one(event, &mut ended);
        tokio::task::yield_now().await;
        while let Some(event) = self.runs.next().now_or_never() {
            self.hear_one(event, &mut ended);
        }
        ended
    }

    /// Handles a single event, for a holder whose next job should not wait for further events.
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

    /// Schedules a touch because the holder itself has something to report for this lease.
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
            self.table.touch(lease, |number| actions::touch(updates, number));
        }
        self.runs.forget(lease);
        self.table.ended(lease, |number, grant| {
            let mut finish = actions::finish(report, rest, number, grant.reruns);
            if let LeaseAction::Failure { retryable, .. } = &mut finish.action
                && had_elsewhere
            {
                *retryable = Some(true);
            }
            finish
        })
    }

    /// Reports the command's process ID. The claim could only include the holder's process ID.
    fn name(&mut self, lease: LeaseId) {
        if let Some(pid) = self.runs.pid(lease) {
            self.table.name(lease, pid);
        }
    }

    /// When the next touch is due, if any command has sent something.
    pub fn touch_at(&self) -> Option<Instant> {
        self.touch_at
    }

    /// Builds touches from the commands' updates, if a touch is due or a request is being sent anyway. Returns whether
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
        self.table.touch(lease, |number| actions::touch(updates, number));
    }

    /// Takes the next request. Pass the outcome to [`Self::answered`], [`Self::refused`] or [`Self::unanswered`].
    pub fn send(&mut self) -> Vec<LeaseCall> {
        self.table.send()
    }

    /// Handles a response. Stops commands as instructed, and returns the remaining instructions.
    pub fn answered(&mut self, results: &[Result<LeaseState, Refused>], granted: &[Grant]) -> Vec<Instruction> {
        let instructions = self.table.answered(results, granted);
        self.rearm();
        self.obey(instructions)
    }

    /// Handles the rejection of an entire request.
    pub fn refused(&mut self, refused: &Refused) -> Vec<Instruction> {
        let instructions = self.table.refused(refused);
        self.rearm();
        self.obey(instructions)
    }

    pub fn unanswered(&mut self) {
        self.table.unanswered();
    }

    /// Schedules the touches that were waiting for the response to an earlier touch.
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

    /// Stops a job at a user's request.
    pub fn stop(&mut self, lease: LeaseId, signal: CancelSignal) {
        let instruction = self.table.stop(lease, signal);
        self.obey(instruction);
    }

    /// Handles a lease that was terminated by something other than this holder's calls.
    pub fn lost(&mut self, lease: LeaseId) {
        let instruction = self.table.lost(lease);
        self.obey(instruction);
    }

    /// Stops a run because the holder is shutting down. The run is reported as interrupted.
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
