//! Finds the jobs that match several terms of the search index ([`raftq_core::rows::search`]), in page order.
//!
//! The search is a leapfrog join: each condition skips ahead to the next job that the other conditions allow. The cost
//! therefore depends on the most selective condition rather than on the number of jobs.
//!
//! Positions are ranks ([`IdCursor::rank`]), which ascend in both page directions.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use raftq_core::rows::{Row, RowKey, search::SearchTerm};
use raftq_raft::PinnedRows;
use raftq_types::{id_bitmap, ids::JobId};

use super::IdCursor;

/// Each read of a term continues until it has found this many jobs, which amortizes the seek.
const READ_AHEAD_JOBS: usize = 64;
/// The number of reads after which a search stops. Conditions that are common but rarely overlap reach this limit.
const READS_MAX: usize = 1_024;

/// Alternative terms, of which a job must match at least one.
pub(super) type Condition = Vec<Term>;

/// A set of jobs that the rows list in the order of their IDs.
pub(super) enum Term {
    Search(SearchTerm),
    /// The jobs with these IDs whose own groups name this group.
    Group {
        name: Arc<str>,
        ids: Range<JobId>,
    },
}

impl From<SearchTerm> for Term {
    fn from(term: SearchTerm) -> Self {
        Self::Search(term)
    }
}

impl Term {
    /// Returns the range of rows that lists job `id` and all jobs after it in page order.
    fn rows_from(&self, start: IdCursor, id: JobId) -> (RowKey, RowKey) {
        let bounds = |position: u64| match start {
            IdCursor::After(_) => (position, u64::MAX),
            IdCursor::Before(_) => (0, position + 1),
        };

        match self {
            Self::Search(term) => {
                let (from, to) = bounds(id_bitmap::span_and_bit(id).0);
                (RowKey::Search(term.clone(), from), RowKey::Search(term.clone(), to))
            }
            Self::Group { name, ids } => {
                let (from, to) = bounds(id.0);
                let to = to.min(ids.end.0);
                let from = from.max(ids.start.0).min(to);
                (RowKey::Group(name.clone(), JobId(from)), RowKey::Group(name.clone(), JobId(to)))
            }
        }
    }
}

/// The position of a search within one term.
struct TermCursor {
    term: Term,
    /// The ranks of the jobs that were read and not yet skipped.
    ranks: VecDeque<u64>,
    has_more_rows: bool,
}

/// Passes the jobs that meet all conditions to `each`, beginning at `start`, until `each` returns false. Returns the ID
/// at which the search stopped, or `None` if no matches remain. There must be at least one condition.
pub(super) fn for_each_match(
    rows: &PinnedRows,
    start: IdCursor,
    conditions: Vec<Condition>,
    mut each: impl FnMut(JobId) -> bool,
) -> Option<JobId> {
    let mut conditions: Vec<Vec<TermCursor>> =
        conditions.into_iter().map(|terms| terms.into_iter().map(TermCursor::new).collect()).collect();
    let (IdCursor::After(excluded) | IdCursor::Before(excluded)) = start;
    let mut rank = start.rank(excluded).checked_add(1)?;

    let mut reads = 0;
    while reads < READS_MAX {
        let mut candidate = rank;
        for cursors in &mut conditions {
            cursors.iter_mut().for_each(|cursor| cursor.skip_to(candidate));
            // One term is enough to satisfy a condition, so the other terms need no read.
            if cursors.iter().any(|cursor| cursor.ranks.front() == Some(&candidate)) {
                continue;
            }

            for cursor in &mut *cursors {
                if cursor.ranks.is_empty() && cursor.has_more_rows {
                    cursor.read(rows, start, candidate);
                    reads += 1;
                }
            }
            candidate = cursors.iter().filter_map(|cursor| cursor.ranks.front().copied()).min()?;
        }

        if candidate > rank {
            rank = candidate;
        } else if each(start.id_at(rank)) {
            rank = rank.checked_add(1)?;
        } else {
            return Some(start.id_at(rank));
        }
    }

    Some(start.id_at(rank - 1))
}

impl TermCursor {
    fn new(term: Term) -> Self {
        Self { term, ranks: VecDeque::new(), has_more_rows: true }
    }

    fn skip_to(&mut self, first: u64) {
        while self.ranks.front().is_some_and(|rank| *rank < first) {
            self.ranks.pop_front();
        }
    }

    /// Reads the next jobs of the term, beginning at the rank `first`.
    fn read(&mut self, rows: &PinnedRows, start: IdCursor, first: u64) {
        let (from, to) = self.term.rows_from(start, start.id_at(first));
        let mut ranks: Vec<u64> = Vec::new();
        start.scan(rows, &from, &to, &mut |key, row| {
            match (key, row) {
                (RowKey::Search(_, span), Row::Count(bits)) => {
                    ranks.extend(id_bitmap::ids(span, bits).map(|id| start.rank(id)).filter(|rank| *rank >= first));
                }
                (RowKey::Group(_, id), _) => ranks.push(start.rank(id)),
                _ => return false,
            }
            ranks.len() < READ_AHEAD_JOBS
        });

        ranks.sort_unstable();
        self.has_more_rows = ranks.len() >= READ_AHEAD_JOBS;
        self.ranks = ranks.into();
    }
}
