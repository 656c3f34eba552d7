//! A timer for waits of less than a millisecond.
//!
//! Tokio's timers fire up to two milliseconds late, in which a fast disk could commit several entries.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
};

use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use tokio::{
    io::{Interest, unix::AsyncFd},
    time::Instant,
};

pub struct PreciseTimer {
    timer: TimerFd,
    /// A duplicate of the descriptor, because `TimerFd` lacks the trait that `AsyncFd` requires.
    expirations: AsyncFd<OwnedFd>,
}

impl PreciseTimer {
    /// # Errors
    /// If the process has no free file descriptors.
    pub fn new() -> io::Result<Self> {
        let timer = TimerFd::new(ClockId::CLOCK_MONOTONIC, TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC)?;
        let descriptor = timer.as_fd().try_clone_to_owned()?;
        // SAFETY: the `AsyncFd` owns the descriptor, and nothing replaces or closes it.
        let expirations = unsafe { AsyncFd::register_with_interest(descriptor, Interest::READABLE) }?;
        Ok(Self { timer, expirations })
    }

    /// Waits until `event` completes or the deadline has passed.
    ///
    /// # Errors
    /// If the runtime is shutting down.
    pub async fn wait_for(&mut self, event: impl Future<Output = ()>, deadline: Instant) -> io::Result<()> {
        tokio::select! {
            biased;
            // A timer that stayed armed would wake a thread for nothing.
            () = event => Ok(self.timer.unset()?),
            result = self.sleep_until(deadline) => result,
        }
    }

    async fn sleep_until(&self, deadline: Instant) -> io::Result<()> {
        // The readiness can be left over from an earlier wait, so only the clock ends this one.
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Ok(());
            }

            // Setting the timer resets its count of expirations, so the descriptor is never read.
            self.timer.set(Expiration::OneShot(remaining.into()), TimerSetTimeFlags::empty())?;
            self.expirations.readable().await?.clear_ready();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, time::Duration};

    use super::*;

    #[tokio::test]
    async fn wait_without_event_ends_after_each_deadline() {
        let mut timer = PreciseTimer::new().unwrap();
        for micros in [200, 0, 1, 200] {
            let deadline = Instant::now() + Duration::from_micros(micros);
            timer.wait_for(pending(), deadline).await.unwrap();
            assert!(Instant::now() >= deadline);
        }
    }

    #[tokio::test]
    async fn wait_with_event_disarms_the_timer() {
        let mut timer = PreciseTimer::new().unwrap();
        timer.wait_for(tokio::task::yield_now(), Instant::now() + Duration::from_secs(3600)).await.unwrap();
        assert_eq!(timer.timer.get().unwrap(), None);
    }
}
