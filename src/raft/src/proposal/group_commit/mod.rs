//! Decides whether the next entry waits for the callers that the last entry has answered.
//!
//! A caller in a closed loop returns just after the next entry has started without it. Such callers form two groups
//! that take turns, and every request then waits for two commits. A short wait merges the groups.
//!
//! After each entry, the policy predicts how many calls will arrive before a deadline. It sees whether they do even if
//! the entry does not wait, so it learns without experiments, and a load that would gain nothing never pays for one.
//!
//! The unit is a call, which is one job or lease of a request, because clients merge their calls in varying ways.

use std::time::Duration;

use tokio::time::Instant;

/// A wait lasts only a part of the time that the last entry took, and never longer than this.
const WAIT_MAX: Duration = Duration::from_millis(5);
/// A larger group spends more time on its calls than on the sync. It is faster in two halves, because the cluster
/// commits one half while the other half's callers prepare their requests.
const GROUP_MAX: usize = 128;
/// A caller that comes only once counts toward three groups: while it waits, in its own entry, and as absent afterward.
/// The smallest of four groups therefore has only the regular callers.
const RECENT_GROUPS: usize = 4;

/// The percentage of the absent calls below which waiting for them does not pay. Random arrivals alone would reach 75
/// by the deadline.
const SHARE_WORTH_WAITING: usize = 80;
/// The gap to [`SHARE_WORTH_WAITING`] keeps a few lucky predictions from starting the waits.
const SHARE_MIN: usize = 50;
/// With these steps, the share settles where three predictions in five come true.
const SHARE_GAIN: usize = 4;
const SHARE_LOSS: usize = 6;

#[derive(Default)]
pub struct GroupCommit {
    /// The calls that have arrived since the last entry began.
    waiting: usize,
    in_flight: Option<Commit>,
    /// The calls that were in flight or waiting when the previous entry ended.
    previous_group: usize,
    /// The calls that were expected after each of the last entries.
    recent_groups: [usize; RECENT_GROUPS],
    prediction: Option<Prediction>,
    /// The two situations are learned separately. A job's result and the next submission, for example, arrive together
    /// only after an entry that has left nothing waiting.
    share_when_idle: Share,
    share_when_busy: Share,
}

struct Commit {
    began_at: Instant,
    calls: usize,
}

/// Says that `calls` will be waiting, or be in the next entry, before the deadline.
#[derive(Clone, Copy)]
struct Prediction {
    calls: usize,
    /// How many of these calls are present so far.
    present: usize,
    deadline: Instant,
    entry_duration: Duration,
    was_idle: bool,
}

/// The percentage of the absent calls that usually arrives in time.
#[derive(Clone, Copy)]
struct Share(usize);

/// Whether the predicted calls arrived in time.
#[derive(Clone, Copy)]
enum Verdict {
    Met,
    Missed,
}

impl GroupCommit {
    /// Records the arrival of a request.
    pub fn arrive(&mut self, now: Instant, calls: usize) {
        self.waiting += calls;

        let Some(mut prediction) = self.prediction.take() else { return };
        if prediction.present == 0 {
            prediction.extend_for_first_call(now);
        }

        let present = prediction.present + calls;
        if now > prediction.deadline {
            self.learn(prediction, Verdict::Missed);
        } else if present >= prediction.calls {
            self.learn(prediction, Verdict::Met);
        } else {
            self.prediction = Some(Prediction { present, ..prediction });
        }
    }

    /// Records that an entry has taken the waiting requests.
    pub fn begin_entry(&mut self, now: Instant) {
        self.in_flight = Some(Commit { began_at: now, calls: std::mem::take(&mut self.waiting) });
    }

    /// Records that the entry is about to answer its callers.
    pub fn end_entry(&mut self, now: Instant) {
        let Some(commit) = self.in_flight.take() else { return };
        if let Some(prediction) = self.prediction.take() {
            self.learn(prediction, Verdict::Missed);
        }

        // If nothing is waiting, the previous entry's callers can still be absent too, like a submitter that has waited
        // for its job's result.
        let was_idle = self.waiting == 0;
        let group = commit.calls + self.waiting;
        let previous_group = std::mem::replace(&mut self.previous_group, group);
        let expected = if was_idle { group.max(previous_group) } else { group };
        self.recent_groups.rotate_right(1);
        self.recent_groups[0] = expected;
        if expected > GROUP_MAX {
            return;
        }

        let calls = self.waiting + self.share(was_idle).of(expected - self.waiting);
        let entry_duration = now - commit.began_at;
        let deadline = now + (entry_duration * 3 / 4).min(WAIT_MAX);
        self.prediction = Some(Prediction { calls, present: self.waiting, deadline, entry_duration, was_idle });
    }

    /// Returns until when the waiting requests should wait for more, or `None` if their entry should begin now.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        let prediction = self.prediction.filter(|prediction| now < prediction.deadline)?;
        let lacks_regular_callers = self.recent_groups.iter().all(|&group| prediction.present < group);
        (lacks_regular_callers && self.share(prediction.was_idle).is_worth_waiting()).then_some(prediction.deadline)
    }

    fn learn(&mut self, prediction: Prediction, verdict: Verdict) {
        // No request could have waited, so the outcome says nothing about waiting. This covers a lone caller.
        if prediction.present == 0 {
            return;
        }

        let Share(share) = if prediction.was_idle { &mut self.share_when_idle } else { &mut self.share_when_busy };
        let adjusted = match verdict {
            Verdict::Met => *share + SHARE_GAIN,
            Verdict::Missed => *share - SHARE_LOSS,
        };
        *share = adjusted.clamp(SHARE_MIN, 100);
    }

    fn share(&self, was_idle: bool) -> Share {
        if was_idle { self.share_when_idle } else { self.share_when_busy }
    }
}

impl Prediction {
    /// On a fast disk, callers return late but still together, and the time before the first call has delayed nobody.
    fn extend_for_first_call(&mut self, now: Instant) {
        let is_new_load = now > self.deadline + (2 * self.entry_duration).min(WAIT_MAX);
        if !is_new_load {
            // After half an entry, the first of two callers has lost as much as the second can gain.
            self.deadline = self.deadline.max(now + (self.entry_duration / 2).min(WAIT_MAX));
        }
    }
}

impl Default for Share {
    fn default() -> Self {
        Self(SHARE_MIN)
    }
}

impl Share {
    fn is_worth_waiting(self) -> bool {
        self.0 >= SHARE_WORTH_WAITING
    }

    /// While the entries do not wait, this tests the smallest share for which they would.
    fn of(self, calls: usize) -> usize {
        (calls * self.0.max(SHARE_WORTH_WAITING)).div_ceil(100)
    }
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
