//! The questions that code outside the core can ask about a job's successors.
//!
//! A job stores several facts about the jobs that came after it. Only the core reads them, so that no command or page
//! can combine them in its own way.
//!
//! | Fact | Set when | The old job |
//! |---|---|---|
//! | `replaced_by` | A corrected or debounced submission cancels the job | Never runs again |
//! | `superseded_by` | A debounced submission takes the key of a running job | Keeps its place if this attempt succeeds |
//! | `place_taken_by` | A rerun or a resubmission takes the job's place in its batches | No longer counts |
//! | [`Job::continued_as`] | The handler continues as a new job | Has the outcome of the chain's latest job |

use crate::{ids::JobId, job::Job};

impl Job {
    /// Returns the job for which this job was canceled.
    pub fn replacement(&self) -> Option<JobId> {
        self.extras().replaced_by
    }

    /// Returns whether a rerun or a resubmission has taken this job's place in its batches.
    pub fn has_lost_place(&self) -> bool {
        self.extras().place_taken_by.is_some()
    }

    /// Returns the job that has directly taken this job's place, whatever the reason.
    pub fn next_in_place(&self) -> Option<JobId> {
        self.extras().place_taken_by.or(self.replacement())
    }

    /// Returns whether this job's own outcome still counts, because no other job has taken over its work.
    pub fn is_current(&self) -> bool {
        self.next_in_place().is_none() && self.continued_as().is_none()
    }

    /// Returns the job that started this job's chain of continuations, which is usually the job itself.
    pub fn first_of_chain(&self) -> JobId {
        self.chain().unwrap_or(self.id)
    }

    /// Returns whether this job started a chain of continuations, so that its ID names the whole workflow.
    pub fn starts_chain(&self) -> bool {
        self.chain() == Some(self.id)
    }
}
