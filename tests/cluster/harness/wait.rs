//! Polling helpers, which tests use instead of sleeping.

use std::time::{Duration, Instant};

use nix::{
    sys::wait::{Id, WaitPidFlag, WaitStatus, waitid},
    unistd::Pid,
};

/// The polling interval of [`stays`].
const POLL: Duration = Duration::from_millis(20);
/// The polling interval is one eighth of the elapsed time, within these bounds. Quick events are detected quickly, and
/// long waits use little CPU.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Polls until `poll` returns a value. Panics with `what` if that takes longer than `limit`.
#[track_caller]
pub fn eventually<T>(description: &str, limit: Duration, poll: impl FnMut() -> Option<T>) -> T {
    within(limit, poll).unwrap_or_else(|| panic!("not within {limit:?}: {description}"))
}

/// Like [`eventually`], but returns `None` instead of panicking, so that the caller can give a better message.
pub fn within<T>(limit: Duration, mut poll: impl FnMut() -> Option<T>) -> Option<T> {
    let began = Instant::now();
    loop {
        let found = poll();
        let passed = began.elapsed();
        if found.is_some() || passed >= limit {
            return found;
        }
        std::thread::sleep((passed / 8).clamp(PAUSE_MIN, PAUSE_MAX));
    }
}

/// Asserts that `holds` remains true for the duration of `span`.
#[track_caller]
pub fn stays(description: &str, span: Duration, mut holds: impl FnMut() -> bool) {
    let end = Instant::now() + span;
    while Instant::now() < end {
        assert!(holds(), "did not stay so for {span:?}: {description}");
        std::thread::sleep(POLL);
    }
}

/// Waits until every thread of a child has stopped. `kill` only queues SIGSTOP for one thread, and the others keep
/// serving requests until that thread is scheduled.
pub(super) fn await_stopped(child: Pid) {
    let flags = WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    eventually("the process stops", Duration::from_secs(30), || {
        let status = waitid(Id::Pid(child), flags).expect("a child that was not reaped has a status");
        (status != WaitStatus::StillAlive).then_some(())
    });
}
