//! The position of a bulk call between two chunks: `next` in a response and `after` in a request.
//!
//! Most verbs go from the oldest job to the newest, and their cursor is the last ID. A delete goes the other way,
//! because a job cannot be deleted before the jobs that depend on it. Its cursor is `AFTER..BEFORE`. For every verb, a
//! plain ID selects the jobs above it.
//!
//! A delete with a `limit` starts with the oldest jobs, because clients use it to remove the N oldest.
//!
//! A cancel by filter also descends ([`super::bulk_cancel`]), with the cursor `AFTER..BEFORE..NEWEST`. It then ascends
//! from the newest job of its first chunk, because the selected workflows may have continued as new jobs meanwhile.

use std::fmt;

use raftq_api::BulkRequest;
use raftq_types::{command::Command, ids::JobId};

use crate::{http::error::ApiError, views::jobs::select::IdCursor};

const HELD_PREFIX: &str = "+";
/// Marks the stored cursor of a descending cancel, as released nodes have stored it. No job has this bit.
const DESCENDING_BIT: u64 = 1 << 61;

/// The range of job IDs that remains. Both bounds are exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BulkCursor {
    pub after: JobId,
    /// Set if the chunks go from the newest job to the oldest.
    pub before: Option<JobId>,
    /// Where a descending cancel continues in ascending order. Its first chunk decides this.
    newest: Option<JobId>,
    /// The call is a cancel that takes waiters before the jobs that they wait for.
    pub takes_waiters_first: bool,
    /// The call requeues jobs that are on hold. Later chunks and retries cannot derive this, because the jobs that
    /// decided it have been requeued by then.
    pub lifts_holds: bool,
}

impl BulkCursor {
    pub fn parse(request: &BulkRequest, verb: &Command) -> Result<Self, ApiError> {
        let invalid = || ApiError::invalid("after", "expected the `next` value of the previous response");
        let id = |text: &str| text.parse().map(JobId).map_err(|_| invalid());
        let text = request.after.as_deref().unwrap_or("0");

        // A dry run would count some waiters twice.
        let takes_waiters_first = matches!(verb, Command::Cancel { .. }) && !request.dry_run;
        let is_cancel_by_filter =
            takes_waiters_first && ["ids", "among"].iter().all(|list| !request.select.contains_key(*list));
        let is_delete = matches!(verb, Command::Delete { .. } | Command::ForceDelete { .. });
        let starts_at_newest =
            request.limit.is_none() && (is_delete || (is_cancel_by_filter && request.after.is_none()));

        let bounds: Vec<JobId> = text.split("..").map(id).collect::<Result<_, _>>()?;
        let (after, before, newest) = match bounds[..] {
            [after] => (after, starts_at_newest.then_some(JobId(u64::MAX)), None),
            [after, before] if is_delete || is_cancel_by_filter => (after, Some(before), None),
            [after, before, newest] if is_cancel_by_filter => (after, Some(before), Some(newest)),
            _ => return Err(invalid()),
        };
        Ok(Self { after, before, newest, takes_waiters_first, lifts_holds: text.starts_with(HELD_PREFIX) })
    }

    pub fn is_descending(self) -> bool {
        self.before.is_some()
    }

    /// Returns whether earlier chunks of a cancel may have taken waiters from the remaining range.
    pub fn follows_canceled_waiters(self) -> bool {
        self.is_descending() && self.newest.is_some()
    }

    pub fn contains(self, id: JobId) -> bool {
        id > self.after && self.before.is_none_or(|before| id < before)
    }

    pub fn start(self) -> IdCursor {
        self.before.map_or(IdCursor::After(self.after), IdCursor::Before)
    }

    /// Returns the cursor that follows a chunk whose last job is `last`.
    pub fn advanced_to(self, last: JobId) -> Self {
        match self.before {
            Some(_) => Self { before: Some(last), ..self },
            None => Self { after: last, ..self },
        }
    }

    /// Returns the `next` of a response for these jobs. `rest` is what remains in the current direction.
    pub fn next_text(self, rest: Option<Self>, ids: impl Iterator<Item = JobId>) -> Option<String> {
        let Some(mut rest) = rest else { return self.newest.map(|newest| newest.to_string()) };
        if self.takes_waiters_first {
            rest.newest = self.newest.or_else(|| ids.chain(rest.before).max());
        }
        Some(rest.to_string())
    }

    /// Returns the last job of the previous chunk.
    fn last_id(self) -> JobId {
        self.before.unwrap_or(self.after)
    }

    /// Returns the form that the log stores with the response. The rest of the cursor follows from the request.
    pub fn to_stored(self) -> JobId {
        JobId(self.last_id().0 | self.stored_flag())
    }

    /// Decodes the stored cursor of a call that started at `self`.
    pub fn with_stored(self, stored: JobId) -> Self {
        self.advanced_to(JobId(stored.0 & !self.stored_flag()))
    }

    fn stored_flag(self) -> u64 {
        if self.takes_waiters_first && self.is_descending() { DESCENDING_BIT } else { 0 }
    }
}

impl fmt::Display for BulkCursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = if self.lifts_holds { HELD_PREFIX } else { "" };
        match (self.before, self.newest) {
            (Some(before), Some(newest)) => write!(formatter, "{}..{before}..{newest}", self.after),
            (Some(before), None) => write!(formatter, "{}..{before}", self.after),
            (None, _) => write!(formatter, "{prefix}{}", self.after),
        }
    }
}
