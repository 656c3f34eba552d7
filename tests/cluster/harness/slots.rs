//! Limits the number of tests that have a cluster, because many clusters starve each other's election timers.
//!
//! `cargo test` runs each test on a thread of one process, and starts as many as there are cores. Nextest gives each test
//! its own process, and applies the same limit through `.config/nextest.toml`, where waiting does not count as run time.

use std::{
    cell::OnceCell,
    sync::{Condvar, Mutex},
    thread,
};

const SLOTS: usize = 3;

static FREE_SLOTS: Mutex<usize> = Mutex::new(SLOTS);
static RELEASED: Condvar = Condvar::new();

thread_local! {
    /// A slot belongs to a test and not to a cluster. Otherwise, tests with two clusters could wait for each other.
    static RESERVATION: OnceCell<Reservation> = const { OnceCell::new() };
}

struct Reservation;

/// Waits until the current test may start clusters.
pub fn reserve_slot() {
    // The runner names each test's thread. A thread that a test has spawned must not wait for that test's slot.
    if thread::current().name().is_some() {
        RESERVATION.with(|reservation| {
            reservation.get_or_init(Reservation::wait);
        });
    }
}

impl Reservation {
    fn wait() -> Self {
        let free = FREE_SLOTS.lock().expect("no holder of this lock panics");
        *RELEASED.wait_while(free, |free| *free == 0).expect("no holder of this lock panics") -= 1;
        Self
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        *FREE_SLOTS.lock().expect("no holder of this lock panics") += 1;
        RELEASED.notify_one();
    }
}
