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

use raftq_api::{ApiFeature, BulkRequest};
use raftq_types::{command::Command, feature_level::FeatureLevel, ids::JobId};

use crate::{http::error::ApiError, views::jobs::select::IdCursor};

const HELD_PREFIX: &str = "+";
/// The flags of [`StoredCursorFormat::Flagged`]. No job has these bits.
const HELD_BIT: u64 = 1 << 62;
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
    /// The call kicks jobs that are on hold. Later chunks and retries cannot derive this, because the jobs that decided
    /// it have been kicked by then.
    pub lifts_holds: bool,
}

/// How the log stores the cursor with the response. The log has only a job ID to hold the cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredCursorFormat {
    /// The ID of the last job. The rest of the cursor follows from the request.
    Plain,
    /// The ID with flags, which members of the previous release expect when they handle a retry.
    Flagged,
    /// An ID that must be stored as it is: an explicit ID can have any bit set, and the first releases know no flags.
    Opaque,
}

impl StoredCursorFormat {
    pub fn for_selection(level: FeatureLevel) -> Self {
        if ApiFeature::PlainBulkCursors.is_on_all_members(level) {
            Self::Plain
        } else if ApiFeature::FlaggedBulkCursors.is_on_all_members(level) {
            Self::Flagged
        } else {
            Self::Opaque
        }
    }
}

impl BulkCursor {
    pub fn parse(request: &BulkRequest, verb: &Command, level: FeatureLevel) -> Result<Self, ApiError> {
        let invalid = || ApiError::invalid("after", "expected the `next` value of the previous response");
        let id = |text: &str| text.parse().map(JobId).map_err(|_| invalid());
        let text = request.after.as_deref().unwrap_or("0");

        // Older members reject the cursor of a descending cancel. A dry run would count some waiters twice.
        let takes_waiters_first =
            matches!(verb, Command::Cancel { .. }) && !request.dry_run && level.rules().splits_preserve_results;
        let is_cancel_by_filter = takes_waiters_first && !request.select.contains_key("ids");
        let is_delete = matches!(verb, Command::Delete { .. });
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

    pub fn to_stored(self, format: StoredCursorFormat) -> JobId {
        if format != StoredCursorFormat::Flagged {
            return self.last_id();
        }
        let hold_flag = if self.lifts_holds { HELD_BIT } else { 0 };
        let descending = if self.is_descending() { DESCENDING_BIT } else { 0 };
        JobId(self.last_id().0 | hold_flag | descending)
    }

    /// Decodes the stored cursor of a call that started at `self`. With flags, the direction comes from the stored
    /// value, because an older version, which deletes in ascending order, may have handled the first attempt.
    pub fn with_stored(self, stored: JobId, format: StoredCursorFormat) -> Self {
        let last = JobId(stored.0 & !(HELD_BIT | DESCENDING_BIT));
        // The first attempt may have stored flags just before the feature level was raised.
        if format == StoredCursorFormat::Opaque || format == StoredCursorFormat::Plain && last == stored {
            return self.advanced_to(stored);
        }
        let lifts_holds = stored.0 & HELD_BIT != 0;
        match stored.0 & DESCENDING_BIT {
            0 => Self { after: last, before: None, lifts_holds, ..self },
            _ => Self { before: Some(last), lifts_holds, ..self },
        }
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
