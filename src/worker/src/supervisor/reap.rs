//! Reaps children, attributes each child and its resource usage to a job, and finishes a job after its last process
//! exits.
//!
//! A process whose parent has exited becomes a child of the supervisor. The first matching rule identifies its job:
//!
//! | Rule | Fails if |
//! |---|---|
//! | The last scan found the process in the job's tree | The process started after that scan |
//! | The process is in the command's process group | The process created a new session or group |
//! | The environment contains the lease | The process cleared it or exited, or the supervisor cannot read it |
//! | The process's user has exactly one job | The command runs as the node's user, or the user has several jobs |
//!
//! A process that matches no rule is a stray, and is killed. Rejected alternative: a subreaper process for each job,
//! which would cost more than a short command.

use std::{io, mem::MaybeUninit, time::Duration};

use nix::{
    sys::{
        resource::{UsageWho, getrusage},
        signal::{Signal, kill},
    },
    unistd::Pid,
};
use raftq_common::clock::boottime::Boottime;

use super::{
    super::{
        protocol::{ExitKind, failure_reason::FailureReason},
        runner::shutdown_detection::handles_term,
        sys::{
            process_tree::{lease_in_environment, own_children, process, user},
            procfs,
        },
    },
    command::DirectiveLines,
    event_loop::EventLoop,
    monitor::oom_kills,
};

/// How long a child with an unknown job can live before it is killed, and the interval between repeated kills.
const STRAY_MS: u64 = 10;
/// The kernel counts the pages of a process in batches, so its figures may be off by this much.
const RSS_TOLERANCE_KIB: u64 = 1024;
/// The exit code of a shell whose last command was killed.
const SHELL_SIGKILL_EXIT_CODE: i32 = 128 + libc::SIGKILL;
/// The pause between two attempts to kill the last children.
const STRAY_WAIT: Duration = Duration::from_millis(5);

impl EventLoop {
    /// Reaps every child that has exited. The child's job is looked up first, because reaping removes the process from
    /// /proc.
    pub fn reap(&mut self) {
        let mut has_reaped = false;
        while let Some(pid) = next_exited_child() {
            match self.main_processes.remove(&pid) {
                Some(lease) => self.reap_main(pid, lease),
                None => self.reap_orphan(pid),
            }
            has_reaped = true;
        }

        if has_reaped {
            self.finish_jobs_without_children();
        }
    }

    fn reap_main(&mut self, pid: i32, lease: u64) {
        self.record_signal_evidence(pid, lease);
        let (status, usage) = wait4(pid);
        let end = match status {
            Some(status) if libc::WIFEXITED(status) => ExitKind::Exited(libc::WEXITSTATUS(status)),
            Some(status) => ExitKind::Signaled(libc::WTERMSIG(status)),
            None => ExitKind::Lost,
        };

        // The kernel counts out-of-memory kills only for the whole machine. A SIGKILL that coincides with a new one is
        // attributed to it.
        let is_killed = matches!(end, ExitKind::Signaled(libc::SIGKILL) | ExitKind::Exited(SHELL_SIGKILL_EXIT_CODE));
        let is_out_of_memory = is_killed && self.has_new_oom_kill();

        let Some(job) = self.jobs.get_mut(&lease) else { return };
        if let Some(start) = job.take_retry(Boottime::now()) {
            return self.restart_with_fork(start);
        }

        // The stop must come first, because a job records no reason once its main process has exited.
        if is_out_of_memory {
            job.stop(Some(FailureReason::Ram), Boottime::now());
        }
        job.add_usage(&usage);
        job.record_main_exit(end);
    }

    /// Records whether the command handled TERM. Call this before the process is reaped. The check runs for every
    /// command, because a stop signal can arrive between the command's exit and its report.
    fn record_signal_evidence(&mut self, pid: i32, lease: u64) {
        if let Some(job) = self.jobs.get_mut(&lease) {
            job.signal_evidence.handled_term = handles_term(pid);
        }
    }

    fn has_new_oom_kill(&mut self) -> bool {
        let before = std::mem::replace(&mut self.oom_kills, oom_kills());
        self.oom_kills > before
    }

    fn reap_orphan(&mut self, pid: i32) {
        self.strays.remove(&pid);
        let lease = self.orphans.remove(&pid).or_else(|| self.owning_lease(pid));
        let (status, usage) = wait4(pid);
        let signal = status.and_then(|status| libc::WIFSIGNALED(status).then_some(libc::WTERMSIG(status)));

        if let Some(job) = lease.and_then(|lease| self.jobs.get_mut(&lease)) {
            job.add_usage(&usage);
            job.record_orphan_exit(pid, signal);
            if job.stop.is_some() {
                // The supervisor has inherited this process's children, and must kill them next.
                self.next_kill_at = Boottime::now();
            }
        }
    }

    /// Returns the lease of the job that an orphan belongs to, if that job is known and has not finished.
    pub fn owning_lease(&self, pid: i32) -> Option<u64> {
        let by_scan = self.scanned_processes.get(&pid).copied().filter(|lease| self.jobs.contains_key(lease));
        let by_group = || {
            let group = process(pid)?.group;
            self.jobs.values().find(|job| job.pid == group).map(|job| job.lease)
        };
        let by_environment = || lease_in_environment(pid, &self.marker);

        let lease = by_scan.or_else(by_group).or_else(by_environment).or_else(|| self.only_job_of_user(pid))?;
        self.jobs.contains_key(&lease).then_some(lease)
    }

    /// Returns the lease of the only job of the process's user. In a container without `CAP_SYS_PTRACE`, even root
    /// cannot read the environment of other users' processes.
    fn only_job_of_user(&self, pid: i32) -> Option<u64> {
        let mut jobs = self.jobs.values().filter_map(|job| Some((job.user?, job.lease))).peekable();
        jobs.peek()?;
        only_lease_of(user(pid)?, jobs)
    }

    /// Finishes each job whose main process has exited and that has no remaining orphans.
    pub fn finish_jobs_without_children(&mut self) {
        let exited_leases: Vec<u64> =
            self.jobs.values().filter(|job| job.has_main_exited()).map(|job| job.lease).collect();
        if exited_leases.is_empty() {
            return;
        }

        self.adopt_orphans();
        if !self.strays.is_empty() {
            // These children may belong to one of the jobs. Wait until that is known.
            return;
        }

        for lease in exited_leases {
            let orphans: Vec<i32> =
                self.orphans.iter().filter(|(_, owner)| **owner == lease).map(|(pid, _)| *pid).collect();
            if orphans.is_empty() {
                self.finish(lease);
            } else {
                self.sort_leftovers(lease, &orphans);
            }
        }
    }

    /// Stops the processes that a command left behind once none of them is a filter.
    fn sort_leftovers(&mut self, lease: u64, orphans: &[i32]) {
        let Some(job) = self.jobs.get_mut(&lease).filter(|job| job.stop.is_none()) else { return };
        let lines = job.leftovers.sort(orphans).into_iter().map(waiting_directive).collect();
        if !job.leftovers.is_working() {
            // Stopping them without a reason preserves the command's outcome.
            job.stop(None, Boottime::now().after_ms(job.grace_ms));
        }
        self.send_lines(lease, DirectiveLines { lines, dropped: 0 });
    }

    /// Attributes new children to jobs. A child that matches no rule is killed, because its job must not be reported as
    /// finished while the child runs, and the child must not delay other jobs. The kill is delayed because a process's
    /// environment is briefly unreadable during `execve`.
    pub fn adopt_orphans(&mut self) {
        let now = Boottime::now();
        for pid in own_children() {
            if self.main_processes.contains_key(&pid) || self.orphans.contains_key(&pid) {
                continue;
            }
            if let Some(lease) = self.owning_lease(pid) {
                self.strays.remove(&pid);
                self.orphans.insert(pid, lease);
                continue;
            }

            let kill_at = self.strays.entry(pid).or_insert(now.after_ms(STRAY_MS));
            if now >= *kill_at {
                kill_child(pid);
                *kill_at = now.after_ms(STRAY_MS);
            }
        }
    }

    pub fn kill_all_strays(&mut self) {
        loop {
            self.reap();
            let strays = own_children();
            if strays.is_empty() {
                return;
            }
            strays.into_iter().for_each(kill_child);
            std::thread::sleep(STRAY_WAIT);
        }
    }
}

/// Returns the directive that explains in the job's log why the job is still running.
fn waiting_directive(filter: i32) -> String {
    let name = procfs::read(format!("/proc/{filter}/comm")).unwrap_or_default();
    format!("log the command has exited; waiting for {} (process {filter}), which reads from a pipe", name.trim_end())
}

/// Returns the lease of the user's job, if the user has exactly one job.
fn only_lease_of(user: u32, jobs: impl Iterator<Item = (u32, u64)>) -> Option<u64> {
    let mut leases = jobs.filter(|(owner, _)| *owner == user).map(|(_, lease)| lease);
    leases.next().filter(|_| leases.next().is_none())
}

/// Kills a child. The child must not have been reaped yet, because its process ID could then have been reused.
fn kill_child(pid: i32) {
    let _may_be_a_zombie = kill(Pid::from_raw(pid), Signal::SIGKILL);
}

/// Returns a child that has exited, without reaping it. This calls libc directly, because nix's `waitid` does not
/// support real-time signals: it would fail with EINVAL on every call once a child has died of such a signal.
fn next_exited_child() -> Option<i32> {
    let mut info = MaybeUninit::<libc::siginfo_t>::zeroed();
    let flags = libc::WEXITED | libc::WNOHANG | libc::WNOWAIT;
    // SAFETY: the call either fills in `info` or leaves it zeroed, which means that no child has exited.
    let (failed, pid) = unsafe {
        let failed = libc::waitid(libc::P_ALL, 0, info.as_mut_ptr(), flags) < 0;
        (failed, info.assume_init().si_pid())
    };
    if !failed {
        return (pid != 0).then_some(pid);
    }
    if io::Error::last_os_error().raw_os_error() == Some(libc::ECHILD) {
        return None;
    }

    // The call itself failed, so look for zombies in /proc.
    own_children().into_iter().find(|pid| process(*pid).is_some_and(|child| child.is_zombie))
}

/// The resource usage of a process, including the children that it waited for.
pub struct ResourceUsage {
    pub cpu: Duration,
    /// The peak of the largest single process, or 0 if it is unknown.
    pub peak_bytes: u64,
}

impl ResourceUsage {
    /// A child copies or shares the supervisor's memory until `execve`, so the kernel's figure can be as high as the
    /// supervisor's peak. A figure up to that peak reveals nothing about the command.
    fn new(usage: &libc::rusage) -> Self {
        let time = |time: libc::timeval| Duration::new(time.tv_sec as u64, time.tv_usec as u32 * 1000);
        let kib = usage.ru_maxrss.max(0) as u64;
        let peak_bytes = if kib > own_peak_kib() + RSS_TOLERANCE_KIB { kib * 1024 } else { 0 };
        Self { cpu: time(usage.ru_utime) + time(usage.ru_stime), peak_bytes }
    }
}

fn own_peak_kib() -> u64 {
    getrusage(UsageWho::RUSAGE_SELF).map_or(0, |own| own.max_rss().max(0) as u64)
}

/// Reaps a child, and returns its status and resource usage. The status is `None` if the child was already reaped.
fn wait4(pid: i32) -> (Option<i32>, ResourceUsage) {
    let mut status = 0;
    let mut usage = MaybeUninit::zeroed();
    // SAFETY: the call writes both. If it fails, a rusage of zeros is valid.
    let (reaped, usage) = unsafe {
        let reaped = libc::wait4(pid, &raw mut status, libc::WNOHANG, usage.as_mut_ptr());
        (reaped, usage.assume_init())
    };
    ((reaped == pid).then_some(status), ResourceUsage::new(&usage))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A process that cannot be attributed to a single job is killed as a stray.
    #[test]
    fn unidentified_orphan_belongs_to_only_job_of_its_user() {
        let etl = 1001;
        let web = 1002;
        let nobody = 1003;
        let jobs = [(etl, 7), (web, 8), (web, 9)];
        let lease_of = |user| only_lease_of(user, jobs.into_iter());
        assert_eq!([lease_of(etl), lease_of(web), lease_of(nobody)], [Some(7), None, None]);
    }
}
