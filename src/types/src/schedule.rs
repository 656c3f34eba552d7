//! Schedules, which submit jobs automatically. Each occurrence of a schedule is called a slot.
//!
//! ```text
//!   put ──► unplanned ──(leader: plan)──► next slot ──(leader, when it is due: submit)──► next slot ──► ...
//!              ▲                             │
//!              └───────── resume ◄── paused ◄┘
//! ```
//!
//! Computing the next slot requires a calendar, time zones and a clock, which the state machine does not have. The
//! leader therefore computes the slot and proposes each step as a transition from one slot to the next. The entry that
//! processes a slot also submits its job. The step has no effect if the schedule has already left the first slot, so
//! each slot is processed once, even if several leaders propose the step repeatedly.

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Index, JobId, WallMs},
    refusal::Refusal,
};

/// The number of retained spans. A new span starts only after missed slots or a clock change.
const SPANS_MAX: usize = 16;

/// When a schedule's jobs are due. The state machine stores the timing, and only the leader evaluates it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Timing {
    /// A cron expression of five fields, and the IANA name of its time zone.
    Cron { expression: Box<str>, time_zone: Box<str> },
    /// Every `ms` milliseconds, measured from the time of the definition.
    Every { ms: u64 },
}

/// How to handle occurrences that passed without a leader: submit one job for all of them, or none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum Missed {
    /// Submit one job for all missed slots.
    #[default]
    Once,
    Skip,
}

/// Whether to submit a job while the previous job is waiting or running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum Overlap {
    #[default]
    Allow,
    Skip,
}

/// The next slot of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NextSlot {
    /// The leader has not computed the next slot yet.
    Unplanned,
    Slot(WallMs),
    /// There are no more slots.
    Never,
}

/// What happened at a slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SlotOutcome {
    Submitted(JobId),
    /// No job was submitted because a live job has the unique key.
    Existed(JobId),
    /// No job was submitted because this earlier job is still waiting or running.
    Overlapped(JobId),
    /// The slot was too far in the past.
    Missed,
    /// The submission was rejected, for example because the cluster is full.
    Refused(Refusal),
}

/// The slots that have passed while a schedule could not advance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissedSlots {
    pub count: u64,
    /// The latest of the slots, oldest first.
    pub latest: Vec<WallMs>,
    /// The notice for the failure hook. It includes the step's own slot if that is missed too.
    pub notice: Box<str>,
}

/// A processed slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Taken {
    pub slot: WallMs,
    pub at: WallMs,
    pub outcome: SlotOutcome,
}

/// A range of consecutively processed slots, without gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakenSpan {
    pub from: WallMs,
    pub to: WallMs,
}

/// A schedule without its job spec, which is a separate row and is not held in memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub timing: Timing,
    pub missed: Missed,
    pub overlap: Overlap,
    pub paused: bool,
    pub created_by: Box<str>,
    pub created_at: WallMs,
    /// The origin from which fixed intervals are measured.
    pub defined_at: WallMs,
    /// Index of the entry that last defined, paused or resumed the schedule.
    pub version: Index,
    pub next: NextSlot,
    pub last: Option<Taken>,
    /// The newest job of the schedule, submitted by a slot or on request.
    pub last_job: Option<JobId>,
    pub submitted: u64,
    pub skipped: u64,
    /// The recently processed slots, which become due again if the clock moves backward. The row stores the spans
    /// separately from the schedule, because the format of the first release does not include them.
    #[serde(skip)]
    pub spans: Vec<TakenSpan>,
}

impl Schedule {
    /// Returns the span that contains `slot`, if the slot was processed.
    pub fn span_with(&self, slot: WallMs) -> Option<TakenSpan> {
        let last = self.last.as_ref().map(|last| TakenSpan { from: last.slot, to: last.slot });
        self.spans.iter().copied().chain(last).find(|span| span.from <= slot && slot <= span.to)
    }

    /// Records that `slot` was processed while `planned` was the next slot.
    pub fn remember(&mut self, planned: NextSlot, slot: WallMs) {
        // A schedule from the first release has no spans, and knows only its last slot.
        if self.spans.is_empty()
            && let Some(last) = &self.last
        {
            self.spans.push(TakenSpan { from: last.slot, to: last.slot });
        }

        // Only the planned slot follows the last span without a gap.
        match self.spans.last_mut() {
            Some(span) if planned == NextSlot::Slot(slot) && span.to < slot => span.to = slot,
            _ => self.spans.push(TakenSpan { from: slot, to: slot }),
        }

        if self.spans.len() > SPANS_MAX {
            let oldest = (0..SPANS_MAX).min_by_key(|index| self.spans[*index].to).expect("SPANS_MAX is positive");
            self.spans.remove(oldest);
        }
    }
}
