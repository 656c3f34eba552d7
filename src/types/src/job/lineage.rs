//! The links between a workflow and the jobs before and after it. Requires feature level 14.

use serde::{Deserialize, Serialize};

use crate::{ids::JobId, job::Job};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The first job of the chain of continuations that this job belongs to.
    pub chain: Option<JobId>,
    pub handover: Option<Handover>,
    /// The ID of the last event in the streams of the job's predecessors.
    pub stream_offset: u64,
    /// The parent that has received this job's failure. A retry clears it.
    pub failure_owner: Option<JobId>,
}

/// Who took over the unique key and the mailbox of a job that has succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    pub successor: JobId,
    pub mailbox: JobId,
    pub cause: HandoverCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandoverCause {
    /// The job has its own result, but signals with a spec were left.
    UnreadSignals,
    /// The handler continued as a new job, whose outcome counts in place of this job's.
    Continuation,
}

impl Job {
    pub fn lineage_mut(&mut self) -> &mut Lineage {
        self.extras_mut().lineage.get_or_insert_default()
    }

    /// See [`Lineage::chain`].
    pub fn chain(&self) -> Option<JobId> {
        self.extras().lineage.as_ref()?.chain
    }

    pub fn handover(&self) -> Option<Handover> {
        self.extras().lineage.as_ref()?.handover
    }

    pub fn successor(&self) -> Option<JobId> {
        self.handover().map(|handover| handover.successor)
    }

    pub fn continued_as(&self) -> Option<JobId> {
        let handover = self.handover()?;
        (handover.cause == HandoverCause::Continuation).then_some(handover.successor)
    }

    /// See [`Lineage::failure_owner`].
    pub fn failure_owner(&self) -> Option<JobId> {
        self.extras().lineage.as_ref()?.failure_owner
    }

    /// Returns the ID that readers of the stream see for an entry of the job's log.
    pub fn event_id(&self, log_serial: u64) -> u64 {
        log_serial + self.extras().lineage.as_ref().map_or(0, |lineage| lineage.stream_offset)
    }

    /// Returns the ID after which the job's future events follow.
    pub fn stream_position(&self) -> u64 {
        self.event_id(self.extras().log_serial)
    }
}
