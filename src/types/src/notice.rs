//! Notices: failures that somebody wants to hear of.
//!
//! When a job is buried or ends in error, or a schedule's slot gets no job, and a command is to be run because of it,
//! the core keeps a notice. The leader turns each notice into a job that runs the command, and the entry that submits
//! this job removes the notice. So each failure is told once, whatever happens to leaders meanwhile.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Index, JobId, WallMs},
    text,
};

/// The entry in which the failure happened, and its number among the notices of this entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NoticeId {
    pub index: Index,
    pub number: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notice {
    /// The job was buried, or has ended in error.
    Job(JobId),
    /// The schedule submitted no job for this slot.
    Slot {
        #[serde(deserialize_with = "text::shared")]
        schedule: Arc<str>,
        at: WallMs,
        why: Box<str>,
    },
}

/// The notices for which no job has been submitted yet, oldest first.
pub type Notices = BTreeMap<NoticeId, Notice>;
