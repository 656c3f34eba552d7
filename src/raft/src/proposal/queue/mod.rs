//! The requests that wait for a log entry, in two lanes.
//!
//! Submissions can arrive faster than the cluster commits them, so they have a lane of their own. All other requests,
//! such as renewals, results, cancellations and ticks, never wait behind that backlog. Their lane keeps the order of
//! arrival, so a tick never overtakes a renewal. A lease request that is rejected or abandoned leaves a
//! [renewal](super::renewal) in its place.

mod turns;

use std::{collections::VecDeque, sync::Arc, time::Duration};

use raftq_common::sync::Mutex;
use raftq_types::command::CommandRequest;
use tokio::{sync::Notify, time::Instant};

use self::turns::SubmissionTurns;
use crate::memory::budget::RequestBudget;
use crate::proposal::{
    admission::Lane,
    group_commit::GroupCommit,
    handle::{Proposal, ProposeError},
    timer::PreciseTimer,
};

/// The maximum number of waiting requests in each lane.
const WAITING_MAX: usize = 16_384;
/// Renewals can fill the control lane further. Ticks cannot, so no tick is accepted while a renewal would be rejected.
const WAITING_MAX_FOR_RENEWALS: usize = 2 * WAITING_MAX;
/// A lane adds no request to an entry that has reached this size. A single request may be larger.
const ENTRY_MAX: Size = Size { requests: 2048, bytes: 1 << 20 };
/// The part of an entry that submissions can always use.
const SUBMISSION_SHARE: Size = Size { requests: ENTRY_MAX.requests / 4, bytes: ENTRY_MAX.bytes / 4 };
/// The size that an entry never exceeds. Released versions reject entries larger than 64 MiB.
const ENTRY_BYTES_LIMIT: usize = 56 << 20;
/// A user's submissions are rejected while that user's backlog would take longer than this to commit.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// Submissions are also rejected while one turn of every other user would take longer than this.
const ROUND_MAX: Duration = Duration::from_secs(3);
/// How long a backlog must last before its rate means anything.
const MEASUREMENT_MIN: Duration = Duration::from_millis(250);
/// The rate of a backlog that lasts longer than this forgets its older half.
const MEASUREMENT_MAX: Duration = Duration::from_secs(4);

pub struct ProposalQueue {
    pub budget: Arc<RequestBudget>,
    lanes: Mutex<Lanes>,
    arrival: Notify,
}

/// A request that continues in a later entry, because its own entry ran out of budget.
pub struct Postponed {
    pub proposal: Proposal,
    /// Whether the request used any of that budget.
    pub has_begun: bool,
}

#[derive(Default)]
struct Lanes {
    control: VecDeque<Proposal>,
    submissions: SubmissionTurns,
    /// Present while submissions are waiting.
    drain_rate: Option<DrainRate>,
    /// Whether the last entry left an oversized submission waiting.
    has_passed_oversized: bool,
    group_commit: GroupCommit,
    is_closed: bool,
}

#[derive(Clone, Copy, Default)]
struct Size {
    requests: usize,
    bytes: usize,
}

/// How many bytes of submissions were proposed since a point in time.
#[derive(Clone, Copy)]
struct DrainRate {
    since: Instant,
    bytes: usize,
}

impl ProposalQueue {
    pub fn new(budget: Arc<RequestBudget>) -> Self {
        Self { budget, lanes: Mutex::default(), arrival: Notify::new() }
    }

    /// # Errors
    /// [`ProposeError::Busy`] if the lane is overloaded, and [`ProposeError::NotLeader`] if the node is stopping.
    pub fn push(&self, lane: Lane, proposal: Proposal) -> Result<(), ProposeError> {
        let mut lanes = self.lanes.lock();
        if lanes.is_closed {
            return Err(ProposeError::NotLeader { leader: None });
        }
        if !lanes.has_room(lane, &proposal.request.principal) {
            // Queuing the renewal takes the lock again.
            drop(lanes);
            if lane == Lane::Control {
                self.push_renewal_for(&proposal.request);
            }
            return Err(ProposeError::Busy);
        }

        // The proposer needs the first request of a group, to start its timer, and the last.
        let now = Instant::now();
        lanes.group_commit.arrive(now, proposal.calls());
        let wakes_proposer = lanes.is_empty() || lanes.group_commit.deadline(now).is_none();

        match lane {
            Lane::Control | Lane::Renewal => lanes.control.push_back(proposal),
            Lane::Submission => {
                lanes.submissions.push(proposal);
                lanes.drain_rate.get_or_insert(DrainRate { since: now, bytes: 0 });
            }
        }
        drop(lanes);

        if wakes_proposer {
            self.arrival.notify_one();
        }
        Ok(())
    }

    /// Renews the leases of a request that is rejected because of an overload.
    pub fn push_renewal_for(&self, request: &CommandRequest) {
        if let Some(renewal) = Proposal::renewal_for(request, &self.budget) {
            // If this fails too, the lane rejects ticks until it has drained by half.
            drop(self.push(Lane::Renewal, renewal));
        }
    }

    /// Queues postponed requests again, regardless of the limits, which they have already passed. A request that has
    /// used the budget goes last and the others go first, so that a bulk change delays other writes by only one entry.
    pub fn resume(&self, postponed: Vec<Postponed>) {
        if postponed.is_empty() {
            return;
        }

        let mut lanes = self.lanes.lock();
        if lanes.is_closed {
            return;
        }
        lanes.group_commit.arrive(Instant::now(), postponed.iter().map(|request| request.proposal.calls()).sum());

        let (begun, not_begun): (Vec<_>, Vec<_>) = postponed.into_iter().partition(|request| request.has_begun);
        for Postponed { proposal, .. } in not_begun.into_iter().rev() {
            lanes.control.push_front(proposal);
        }
        for Postponed { proposal, .. } in begun {
            lanes.control.push_back(proposal);
        }
        drop(lanes);
        self.arrival.notify_one();
    }

    /// Whether a submission of this user would be rejected now.
    pub fn is_overloaded_for(&self, user: &str) -> bool {
        self.lanes.lock().is_overloaded_for(user)
    }

    /// Whether the waiting submissions need more than one entry.
    pub fn has_backlog(&self) -> bool {
        self.lanes.lock().has_backlog()
    }

    /// Whether the other waiting requests fill an entry.
    pub fn has_control_backlog(&self) -> bool {
        self.lanes.lock().control.iter().map(Proposal::bytes).sum::<usize>() >= ENTRY_MAX.bytes
    }

    /// Returns once a request is waiting. Only the proposer may call this.
    pub async fn wait_for_request(&self) {
        while self.lanes.lock().is_empty() {
            self.arrival.notified().await;
        }
    }

    /// Waits for the callers that the last entry has answered, if that pays. Only the proposer may call this.
    pub async fn wait_for_group(&self, timer: &mut PreciseTimer) {
        while let Some(deadline) = self.group_deadline() {
            if timer.wait_for(self.arrival.notified(), deadline).await.is_err() {
                return;
            }
        }
    }

    /// Records that the last entry is about to answer its callers.
    pub fn end_entry(&self) {
        self.lanes.lock().group_commit.end_entry(Instant::now());
    }

    /// Takes the requests for the next entry. Abandoned requests are dropped, and no request is taken twice.
    ///
    /// All requests of an entry are answered together, so their order delays none of them. Submissions come first, so
    /// that every claim in the entry can take their jobs, starting with the claims that were already waiting.
    pub fn take_entry(&self) -> Vec<Proposal> {
        let mut lanes = self.lanes.lock();
        lanes.group_commit.begin_entry(Instant::now());

        let mut entry = Vec::new();
        let control = fill_entry(&mut entry, ENTRY_MAX, |_| lanes.control.pop_front());
        lanes.take_submissions(&mut entry, control);
        append_companions(&mut entry);

        // The control requests move to the end, unless one was postponed before: a stream of expensive submissions
        // could otherwise postpone it forever.
        let has_postponed = entry.iter().any(|proposal| proposal.partial.is_some());
        if !has_postponed {
            entry.rotate_left(control.requests);
        }
        entry
    }

    /// Takes all requests.
    pub fn take_all(&self) -> impl Iterator<Item = Proposal> + use<> {
        let mut lanes = self.lanes.lock();
        lanes.drain_rate = None;
        lanes.group_commit = GroupCommit::default();
        let control = std::mem::take(&mut lanes.control);
        control.into_iter().chain(std::mem::take(&mut lanes.submissions).into_proposals())
    }

    /// Drops the waiting requests and rejects further ones.
    pub fn close(&self) {
        self.lanes.lock().is_closed = true;
        drop(self.take_all());
    }

    fn group_deadline(&self) -> Option<Instant> {
        self.lanes.lock().group_commit.deadline(Instant::now())
    }
}

impl Lanes {
    fn is_empty(&self) -> bool {
        self.control.is_empty() && self.submissions.count() == 0
    }

    /// Adds submissions to an entry whose control requests have the size `control`.
    fn take_submissions(&mut self, entry: &mut Vec<Proposal>, control: Size) {
        let share = Size {
            requests: ENTRY_MAX.requests.saturating_sub(control.requests).max(SUBMISSION_SHARE.requests),
            bytes: ENTRY_MAX.bytes.saturating_sub(control.bytes).max(SUBMISSION_SHARE.bytes),
        };

        // Small requests would wait for an oversized submission in their entry, so they pass it, but only once.
        let must_take_oversized = self.has_passed_oversized;
        let fits = |next: &Proposal| {
            !is_oversized(next)
                || (must_take_oversized && control.bytes + share.bytes + next.bytes() <= ENTRY_BYTES_LIMIT)
        };
        let added = fill_entry(entry, share, |entry| self.submissions.pop_if(|next| entry.is_empty() || fits(next)));
        let is_oversized_next = self.submissions.first().is_some_and(is_oversized);
        self.has_passed_oversized = is_oversized_next && added.bytes <= ENTRY_MAX.bytes;

        // The measurement ends when the lane is empty, because idle time would make the cluster look slow.
        let has_submissions = self.submissions.count() > 0;
        self.drain_rate = self.drain_rate.filter(|_| has_submissions).map(|rate| rate.add(added.bytes));
    }

    fn has_room(&self, lane: Lane, user: &str) -> bool {
        match lane {
            Lane::Control => self.control.len() < WAITING_MAX,
            Lane::Renewal => self.control.len() < WAITING_MAX_FOR_RENEWALS,
            Lane::Submission => self.submissions.count() < WAITING_MAX && !self.is_overloaded_for(user),
        }
    }

    fn has_backlog(&self) -> bool {
        let count = self.submissions.count();
        count > 1 && (count > ENTRY_MAX.requests || self.submissions.bytes() > ENTRY_MAX.bytes)
    }

    /// Submissions that fit into one entry are never an overload, however slow the cluster is.
    fn is_overloaded_for(&self, user: &str) -> bool {
        let Some(drain_rate) = self.drain_rate.filter(|_| self.has_backlog()) else { return false };
        drain_rate.takes_longer_than(DELAY_MAX, self.submissions.bytes_to_drain(user))
            || drain_rate.takes_longer_than(ROUND_MAX, self.submissions.bytes_per_round(user))
    }
}

fn is_oversized(proposal: &Proposal) -> bool {
    proposal.bytes() > ENTRY_MAX.bytes
}

/// Turns the companions of an entry's requests into requests of their own, unless their callers have given up.
fn append_companions(entry: &mut Vec<Proposal>) {
    let companions = entry.iter_mut().flat_map(|proposal| std::mem::take(&mut proposal.companions));
    let companions: Vec<_> = companions.map(|companion| companion.0).filter(Proposal::try_mark_proposed).collect();
    entry.extend(companions);
}

/// Moves requests to `entry` until they have reached `share`, and returns their size. `next` sees the entry so far.
fn fill_entry(entry: &mut Vec<Proposal>, share: Size, mut next: impl FnMut(&[Proposal]) -> Option<Proposal>) -> Size {
    let mut added = Size::default();
    while added.requests < share.requests
        && added.bytes < share.bytes
        && let Some(proposal) = next(entry)
    {
        // An abandoned lease request still proves that its worker was alive.
        let proposal = if proposal.try_mark_proposed() {
            Some(proposal)
        } else {
            Proposal::renewal_for(&proposal.request, proposal.memory.budget())
        };
        if let Some(proposal) = proposal {
            added = Size { requests: added.requests + 1, bytes: added.bytes + proposal.bytes() };
            entry.push(proposal);
        }
    }
    added
}

impl DrainRate {
    fn add(self, bytes: usize) -> Self {
        match self.since.elapsed() {
            elapsed if elapsed > MEASUREMENT_MAX => {
                Self { since: self.since + elapsed / 2, bytes: self.bytes / 2 + bytes }
            }
            _ => Self { bytes: self.bytes + bytes, ..self },
        }
    }

    fn takes_longer_than(self, limit: Duration, backlog_bytes: usize) -> bool {
        // The comparison is multiplied out, because the measured rate can be zero.
        let elapsed = self.since.elapsed();
        elapsed >= MEASUREMENT_MIN
            && backlog_bytes as u128 * elapsed.as_millis() > self.bytes as u128 * limit.as_millis()
    }
}

#[cfg(test)]
mod tests;
