//! Notices: failures whose hook has not been submitted yet.
//!
//! The state machine stores a notice when a failure hook applies to a job that is suspended or fails, or to a scheduled
//! run that does not submit a job. The leader turns each notice into a job that runs the hook, and the entry that
//! submits this job removes the notice. Each failure is therefore reported once, regardless of leader changes.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Index, JobId, WallMs},
    refusal::Refusal,
    text,
};

/// The entry in which the failure occurred, and the notice's sequence number within that entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NoticeId {
    pub index: Index,
    pub number: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureNotice {
    /// The job was suspended or finished with an error.
    Job(JobId),
    /// The schedule did not submit a job for this occurrence.
    Slot {
        #[serde(deserialize_with = "text::shared")]
        schedule: Arc<str>,
        at: WallMs,
        why: Box<str>,
    },
    /// The job of this occurrence was rejected. Requires feature level 12.
    RejectedSlot {
        #[serde(deserialize_with = "text::shared")]
        schedule: Arc<str>,
        at: WallMs,
        /// The occurrence in the schedule's time zone.
        slot: Box<str>,
        refusal: Refusal,
    },
    /// This job is the first that failed in the batches of a run. Requires feature level 14.
    Run {
        #[serde(deserialize_with = "text::shared")]
        schedule: Arc<str>,
        at: WallMs,
        job: JobId,
    },
    /// This job has failed, and its failure job has yet to be submitted. Requires feature level 17.
    FailureJob(JobId),
}

/// The notices for which no job has been submitted yet, oldest first.
pub type PendingNotices = BTreeMap<NoticeId, FailureNotice>;
