//! Schedules: jobs that the queue submits by itself, at the slots of a timing.
//!
//! ```text
//!   put ──► unplanned ──(leader: plan)──► next slot ──(leader, when it is due: submit)──► next slot ──► ...
//!              ▲                             │
//!              └───────── resume ◄── paused ◄┘
//! ```
//!
//! Computing the next slot takes a calendar, time zones and a clock, which the core does not have. So the leader
//! computes it, and proposes each step as *from this slot to that one*. The entry that takes a slot also submits its
//! job. If the schedule is no longer at the first slot, the step does nothing. So each slot is taken once, however
//! often and by however many leaders it is proposed.

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Index, JobId, WallMs},
    refusal::Refusal,
};

/// When the jobs of a schedule are due. The core stores it for the leader and does not evaluate it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Timing {
    /// A cron expression of five fields, and the IANA name of its time zone.
    Cron { expression: Box<str>, time_zone: Box<str> },
    /// Every `ms`, counted from the moment of the definition.
    Every { ms: u64 },
}

/// What to do about slots that passed while there was no leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Missed {
    /// Submit one job for all of them.
    #[default]
    Once,
    Skip,
}

/// What to do about a slot while the job of an earlier one still waits or runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Overlap {
    #[default]
    Allow,
    Skip,
}

/// The next slot of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Next {
    /// The leader has not computed it yet.
    Unplanned,
    Slot(WallMs),
    /// There are no more slots.
    Never,
}

/// What happened at a slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Submitted(JobId),
    /// A live job has the unique key, so none was submitted.
    Existed(JobId),
    /// This earlier job still waits or runs, so none was submitted.
    Overlapped(JobId),
    /// It was too late for the slot.
    Missed,
    /// The submission was refused: drained, full, ...
    Refused(Refusal),
}

/// The last slot that was taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Taken {
    pub slot: WallMs,
    pub at: WallMs,
    pub outcome: Outcome,
}

/// Slots that were taken one after the other, with none left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakenSpan {
    pub from: WallMs,
    pub to: WallMs,
}

/// How many spans are remembered. A new one begins only if slots were missed or a clock was changed.
const SPANS_KEPT: usize = 16;

/// A schedule without the spec of its jobs, which is a row of its own and not in memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub timing: Timing,
    pub missed: Missed,
    pub overlap: Overlap,
    pub paused: bool,
    pub created_by: Box<str>,
    pub created_at: WallMs,
    /// Equal steps are counted from this time.
    pub defined_at: WallMs,
    /// Index of the entry that last defined, paused or resumed the schedule.
    pub version: Index,
    pub next: Next,
    pub last: Option<Taken>,
    /// The newest job of the schedule, submitted by a slot or on request.
    pub last_job: Option<JobId>,
    pub submitted: u64,
    pub skipped: u64,
    /// The slots that were taken, as far as they are remembered. After a clock was set back, the same slots are due
    /// again. They are stored next to the schedule in its row, because schedules of the first release have none.
    #[serde(skip)]
    pub spans: Vec<TakenSpan>,
}

impl Schedule {
    /// The span that contains this slot, if the slot was taken.
    pub fn span_with(&self, slot: WallMs) -> Option<TakenSpan> {
        let last = self.last.as_ref().map(|last| TakenSpan { from: last.slot, to: last.slot });
        self.spans.iter().copied().chain(last).find(|span| span.from <= slot && slot <= span.to)
    }

    /// Remembers that `slot` was taken while `planned` was the next one.
    pub fn remember(&mut self, planned: Next, slot: WallMs) {
        if let (true, Some(last)) = (self.spans.is_empty(), &self.last) {
            self.spans.push(TakenSpan { from: last.slot, to: last.slot });
        }
        match self.spans.last_mut() {
            Some(span) if planned == Next::Slot(slot) && span.to < slot => span.to = slot,
            _ => self.spans.push(TakenSpan { from: slot, to: slot }),
        }
        if self.spans.len() > SPANS_KEPT {
            let oldest = (0..SPANS_KEPT).min_by_key(|at| self.spans[*at].to).expect("there are some spans");
            self.spans.remove(oldest);
        }
    }
}
