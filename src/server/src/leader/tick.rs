//! Ticks are log entries that advance time in the queue. Deadlines expire only through the log.
//!
//! The leader proposes a tick when the next deadline in the state has passed, and once per second while any deadline is
//! pending. When a leader crashes, the cluster clock in the log is therefore at most about a second behind.
//!
//! After this process stalls (because it was stopped or suspended, or the machine was overloaded), deadlines have
//! passed while requests are still unread in the sockets. Some of these requests renew leases, so the leader gives them
//! time to reach the log before it proposes a tick.

use std::time::Duration;

use raftq_common::clock::{Clock, boottime::Boottime};
use raftq_core::State;
use raftq_types::{
    applied::NextDeadline,
    command::{Command, EntryClocks},
    ids::{ClusterMs, WallMs},
    job::LeaderTerm,
};
use tokio::sync::watch;

use super::{
    queue_handle::{ProposalOutcome, QueueHandle},
    term::run_in_each_term,
    test_clock::TestClock,
};

/// The longest time between two ticks while any deadline is pending.
const TICK_INTERVAL_MS: u64 = 1_000;
/// How often the leader checks the next deadline. A shorter delay or lease expires at most this late.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The minimum interval between two checks. The leader checks again at the next deadline, and one tick covers all
/// deadlines within this interval.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);
/// A check that comes this late means that the process has stalled.
const STALL_MS: u64 = 200;
/// How long a tick waits after a stall, so that requests from before it reach the log first.
const STALL_PAUSE: Duration = Duration::from_millis(100);

/// Proposes ticks in every leader term of this node. Returns when the duties stop.
pub async fn run<Q: QueueHandle>(
    queue: Q,
    clock: Clock,
    test_clock: TestClock,
    leader_term: watch::Receiver<Option<LeaderTerm>>,
) {
    run_in_each_term(&leader_term, || propose_ticks(&queue, &clock, &test_clock)).await;
}

async fn propose_ticks<Q: QueueHandle>(queue: &Q, clock: &Clock, test_clock: &TestClock) {
    let mut estimate = ClockEstimate::new(ClusterMs(0));
    let mut last_tick_at = ClusterMs(0);
    let mut pause = POLL_INTERVAL;

    loop {
        pause_between_checks(pause).await;
        test_clock.perform_skips(queue, clock).await;
        let TimerState { mut next_deadline, log_clocks, has_suspended_task } =
            queue.with_state(|state, _| TimerState::read(state));

        // Time never moves backward in the log. If an earlier clock was ahead, a tick would expire deadlines too early.
        let hold_wall = log_clocks.wall.0 > clock.wall_ms() || queue.is_wall_clock_untrusted();
        if hold_wall {
            next_deadline.wall = None;
        }

        if log_clocks.cluster != estimate.newest {
            estimate = ClockEstimate::new(log_clocks.cluster);
        }
        let now = EntryClocks { cluster: estimate.now(), wall: WallMs(clock.wall_ms()) };

        // While a task is suspended, the state cannot report what else is due, so other entries must not postpone the tick.
        let interval_start = if has_suspended_task { last_tick_at } else { log_clocks.cluster };
        if is_tick_due(next_deadline, now, interval_start) {
            last_tick_at = now.cluster;
            if queue.propose(Command::Tick { hold_wall }).await == ProposalOutcome::Unknown {
                tracing::debug!("the outcome of a tick is unknown; the next tick repeats its work");
            }
        }

        pause = next_check_delay(next_deadline, now);
    }
}

/// What one check reads from the state.
struct TimerState {
    next_deadline: NextDeadline,
    /// The timestamps of the newest applied entry.
    log_clocks: EntryClocks,
    /// Whether the state machine skips one of its background tasks because that task has panicked.
    has_suspended_task: bool,
}

impl TimerState {
    fn read(state: &State) -> Self {
        Self {
            next_deadline: state.next_deadline(),
            log_clocks: state.position().clocks,
            has_suspended_task: !state.faults().suspended().is_empty(),
        }
    }
}

/// The pause before the next check: until the next deadline, if that comes soon.
fn next_check_delay(next: NextDeadline, now: EntryClocks) -> Duration {
    let cluster = next.cluster.map(|deadline| deadline.0.saturating_sub(now.cluster.0));
    let wall = next.wall.map(|deadline| deadline.0.saturating_sub(now.wall.0));
    let soonest = cluster.into_iter().chain(wall).min().map_or(POLL_INTERVAL, Duration::from_millis);
    soonest.clamp(POLL_INTERVAL_MIN, POLL_INTERVAL)
}

/// An estimate of the cluster clock: the stamp of the newest entry, plus the time since this task noticed that entry.
/// The estimate is a little behind the proposer's clock, so nothing expires too early (docs/about/guarantees.md, P10).
struct ClockEstimate {
    newest: ClusterMs,
    observed_at: Boottime,
}

impl ClockEstimate {
    fn new(newest: ClusterMs) -> Self {
        Self { newest, observed_at: Boottime::now() }
    }

    fn now(&self) -> ClusterMs {
        self.newest.after(Boottime::now().ms_since(self.observed_at))
    }
}

/// Returns after `pause`, or later if this process has stalled.
async fn pause_between_checks(pause: Duration) {
    let before = Boottime::now();
    tokio::time::sleep(pause).await;

    let late_ms = Boottime::now().ms_since(before);
    if late_ms > STALL_MS {
        tracing::warn!(late_ms, "the process stalled; handling pending requests before expiring deadlines");
        tokio::time::sleep(STALL_PAUSE).await;
    }
}

/// True if a deadline has passed, or if any is pending and the newest entry is a second old.
fn is_tick_due(next: NextDeadline, now: EntryClocks, newest: ClusterMs) -> bool {
    let has_expired = next.cluster.is_some_and(|deadline| deadline <= now.cluster)
        || next.wall.is_some_and(|deadline| deadline <= now.wall);
    let is_pending = next.cluster.is_some() || next.wall.is_some();
    has_expired || is_pending && newest.after(TICK_INTERVAL_MS) <= now.cluster
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(cluster: Option<u64>, wall: Option<u64>, newest: u64, wanted: bool) {
        let next = NextDeadline { cluster: cluster.map(ClusterMs), wall: wall.map(WallMs) };
        let now = EntryClocks { cluster: ClusterMs(10_000), wall: WallMs(50_000) };
        assert_eq!(is_tick_due(next, now, ClusterMs(newest)), wanted);
    }

    #[test]
    fn next_check_is_at_next_deadline() {
        let now = EntryClocks { cluster: ClusterMs(10_000), wall: WallMs(50_000) };
        for (cluster, wall, expect_ms) in [
            (None, None, 20),
            (Some(10_012), None, 12),
            (Some(10_012), Some(50_007), 7),
            (Some(9_000), None, 5),
            (Some(11_000), None, 20),
        ] {
            let next = NextDeadline { cluster: cluster.map(ClusterMs), wall: wall.map(WallMs) };
            assert_eq!(next_check_delay(next, now), Duration::from_millis(expect_ms), "{next:?}");
        }
    }

    #[test]
    fn tick_is_needed_when_due_and_each_second_while_pending() {
        check(None, None, 0, false);
        check(Some(10_000), None, 10_000, true);
        check(Some(10_001), None, 9_001, false);
        check(Some(10_001), None, 9_000, true);
        check(None, Some(50_000), 10_000, true);
        check(None, Some(50_001), 9_999, false);
        check(None, Some(50_001), 9_000, true);
    }
}
