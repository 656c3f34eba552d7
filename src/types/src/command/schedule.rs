//! The commands that change schedules.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    codec::extension::extended_layout,
    ids::{Index, WallMs},
    job::Spec,
    schedule::{Missed, MissedSlots, NextSlot, Overlap, Timing},
};

/// A change to a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScheduleChange {
    Put {
        name: Arc<str>,
        definition: Box<Definition>,
        /// Rejects the change if a schedule with this name exists.
        if_absent: bool,
    },
    Remove {
        name: Arc<str>,
    },
    Pause {
        name: Arc<str>,
        paused: bool,
    },
    /// Submits a job of the schedule now.
    Run {
        name: Arc<str>,
    },
    /// Proposed only by the leader.
    Advance(ScheduleAdvance),
    /// Submits the job for a past occurrence. Requires feature level 13.
    Backfill {
        name: Arc<str>,
        slot: DueSlot,
    },
    /// Like [`Self::Put`], but rejected if a deploy owns or has removed the name. Requires feature level 13.
    PutUnlessDeployed {
        name: Arc<str>,
        definition: Box<Definition>,
        if_absent: bool,
    },
    /// Requires feature level 16.
    Edit {
        name: Arc<str>,
        edit: Box<ScheduleEdit>,
    },
}

/// Changes to a schedule, which keeps its owner. `None` leaves a part unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleEdit {
    pub timing: Option<Timing>,
    pub missed: Option<Missed>,
    /// The policy, and [`Definition::whole_run`].
    pub overlap: Option<(Overlap, bool)>,
    /// The new spec, and the version of the schedule whose spec it is derived from.
    pub spec: Option<(Arc<Spec>, Index)>,
}

/// The user-supplied definition of a schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    pub timing: Timing,
    pub missed: Missed,
    pub overlap: Overlap,
    /// `None` preserves the current state. A new schedule starts unpaused.
    pub paused: Option<bool>,
    pub spec: Arc<Spec>,
    /// Whether [`Overlap::Skip`] also considers the batches of earlier runs. Requires feature level 14.
    pub whole_run: bool,
}

extended_layout!(Definition { timing, missed, overlap, [paused], spec } adds { whole_run });

/// Advances a schedule to its next occurrence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduleAdvance {
    pub name: Arc<str>,
    /// The version of the definition from which the leader computed the occurrences.
    pub version: Index,
    pub from: NextSlot,
    pub to: NextSlot,
    /// The due occurrence, or `None` if the leader is only planning the first occurrence.
    pub slot: Option<DueSlot>,
    /// The occurrences before `slot` that have passed without a step. Requires feature level 16.
    pub missed: Option<Box<MissedSlots>>,
}

extended_layout!(ScheduleAdvance { name, version, from, to, [slot] } adds { missed });

/// A due occurrence of a schedule. If several have passed, this is the most recent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DueSlot {
    pub at: WallMs,
    /// The human-readable form of `at`, in the schedule's time zone.
    pub text: Box<str>,
    /// Whether the schedule's policy considers the occurrence too late to run.
    pub missed: bool,
}
