//! Detects a supervisor that hangs, for example after SIGSTOP.
//!
//! Replacing the supervisor ends all of its commands, so a supervisor that is only slow must be kept. A command with
//! thousands of busy processes can leave it without a core for any length of time. It can also make the supervisor wait
//! in the kernel, because reading a process's files in /proc takes locks that the process holds while it waits for a core.

use std::{sync::atomic::Ordering, time::Duration};

use nix::{time::ClockId, unistd::Pid};
use tokio::time::MissedTickBehavior;

use super::RunnerInner;
use crate::{protocol::ToSupervisor, sys::process_tree::process};

const PING_INTERVAL: Duration = Duration::from_millis(500);
/// Ten seconds in total.
pub const MISSED_PINGS_MAX: u32 = 20;
/// A supervisor that runs or waits in the kernel gets this many times as long. It could be in an endless loop, or wait
/// for a disk that is gone.
const BUSY_FACTOR: u32 = 12;

/// Returns when the supervisor stops responding. This counts pings instead of time, so that a node that was itself
/// stopped does not blame the supervisor.
pub async fn wait_until_unresponsive(shared: &RunnerInner, pid: u32) {
    shared.unanswered_pings.store(0, Ordering::Relaxed);
    let mut pings = tokio::time::interval(PING_INTERVAL);
    pings.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut probe = ActivityProbe { pid: pid as i32, cpu_time: Duration::ZERO };
    let mut silence = Silence::default();
    loop {
        let has_responded = shared.unanswered_pings.fetch_add(1, Ordering::Relaxed) == 0;
        let activity = probe.sample();
        if has_responded {
            silence = Silence::default();
        } else {
            silence.record(activity);
        }
        if silence.is_hang(shared.options.unanswered_max) {
            return;
        }

        shared.outbox.send(&ToSupervisor::Ping);
        pings.tick().await;
    }
}

/// What a process has done since the previous ping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    Ran(Duration),
    WaitsForCore,
    WaitsInKernel,
    /// The process is stopped or asleep.
    Idle,
}

struct ActivityProbe {
    pid: i32,
    /// The process's CPU time at the previous sample.
    cpu_time: Duration,
}

impl ActivityProbe {
    fn sample(&mut self) -> Activity {
        let now = ClockId::pid_cpu_clock_id(Pid::from_raw(self.pid)).and_then(ClockId::now);
        let previous = self.cpu_time;
        self.cpu_time = now.map_or(previous, Duration::from);
        if self.cpu_time > previous {
            return Activity::Ran(self.cpu_time.saturating_sub(previous));
        }
        match process(self.pid) {
            Some(process) if process.is_runnable => Activity::WaitsForCore,
            Some(process) if process.is_blocked => Activity::WaitsInKernel,
            _ => Activity::Idle,
        }
    }
}

/// The evidence of a hang since the supervisor's last response. Waiting for a core is never such evidence.
#[derive(Default)]
struct Silence {
    cpu_time: Duration,
    /// The numbers of consecutive pings with these activities.
    idle_pings: u32,
    kernel_pings: u32,
}

impl Silence {
    fn record(&mut self, activity: Activity) {
        match activity {
            Activity::Ran(time) => *self = Self { cpu_time: self.cpu_time + time, ..Self::default() },
            Activity::WaitsForCore => *self = Self { cpu_time: self.cpu_time, ..Self::default() },
            Activity::WaitsInKernel => self.kernel_pings += 1,
            Activity::Idle => self.idle_pings += 1,
        }
    }

    fn is_hang(&self, pings_max: u32) -> bool {
        let busy_pings_max = pings_max.saturating_mul(BUSY_FACTOR);
        self.idle_pings >= pings_max
            || self.kernel_pings >= busy_pings_max
            || self.cpu_time >= PING_INTERVAL * busy_pings_max
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use nix::sys::{
        signal::{Signal, kill},
        wait::{WaitPidFlag, waitpid},
    };

    use super::*;

    /// Returns after how many pings with this activity a supervisor is replaced.
    fn pings_until_hang(activity: Activity) -> Option<u32> {
        let mut silence = Silence::default();
        (1..100_000).find(|_| {
            silence.record(activity);
            silence.is_hang(MISSED_PINGS_MAX)
        })
    }

    #[test]
    fn starved_supervisor_is_kept_and_stuck_one_is_replaced() {
        assert_eq!(pings_until_hang(Activity::WaitsForCore), None);
        assert_eq!(pings_until_hang(Activity::Ran(Duration::from_micros(100))), None);
        assert_eq!(pings_until_hang(Activity::Ran(PING_INTERVAL)), Some(240), "an endless loop");
        assert_eq!(pings_until_hang(Activity::WaitsInKernel), Some(240));
        assert_eq!(pings_until_hang(Activity::Idle), Some(20));
    }

    #[test]
    fn spinning_process_is_busy_until_it_is_stopped() {
        let mut child = Command::new("sh").args(["-c", "while :; do :; done"]).spawn().unwrap();
        let pid = Pid::from_raw(child.id() as i32);
        let mut probe = ActivityProbe { pid: pid.as_raw(), cpu_time: Duration::ZERO };

        let is_busy_while_spinning = probe.sample() != Activity::Idle;
        kill(pid, Signal::SIGSTOP).unwrap();
        waitpid(pid, Some(WaitPidFlag::WUNTRACED)).unwrap();
        // The first checks still see the time that the process used before it stopped.
        let becomes_idle = (0..100_000).any(|_| probe.sample() == Activity::Idle);

        child.kill().unwrap();
        child.wait().unwrap();

        assert!(is_busy_while_spinning);
        assert!(becomes_idle);
    }
}
