//! Measures, terminates and kills process trees. All three operations share a single scan of /proc.

use std::{collections::HashMap, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    time::ClockId,
    unistd::Pid,
};
use raftq_common::clock::boottime::Boottime;

use super::{
    super::{
        protocol::{AllocationMemory, ExitKind, failure_reason::FailureReason},
        sys::{
            process_tree::{
                Process, all_processes, approximate_memory, descendants, group_by_lease, process, proportional_bytes,
            },
            procfs,
        },
    },
    command::RunningCommand,
    event_loop::EventLoop,
};

/// Jobs younger than this are not measured. Most jobs finish sooner, and a scan of /proc costs as much as starting a
/// command.
const MEASURE_AFTER_MS: u64 = 100;
/// The interval between scans that only measure.
const SCAN_INTERVAL_MS: u64 = 250;
/// Measuring uses at most 1/N of one core. Scans become less frequent when commands have very many processes.
const SCAN_CPU_DIVISOR: u64 = 20;
/// A command that exceeds its memory request by less than this is not killed when the machine runs low on memory.
const EXCESS_BYTES_MIN: u64 = 32 << 20;
/// The interval between rounds of KILL for a tree that survives because it forks or is blocked in the kernel.
const KILL_RETRY_MS: u64 = 20;
const LOW_MEMORY_MESSAGE: &str = "the machine ran low on memory, and this command exceeded its memory request the most";
const FULL_ALLOCATION_MESSAGE: &str =
    "the worker's Slurm allocation ran out of memory, and this command exceeded its memory request the most";

/// The processes of each job, by lease.
type ProcessTrees = HashMap<u64, Vec<Process>>;

/// Why /proc is scanned.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ScanPurpose {
    Signal,
    Measure,
}

impl EventLoop {
    /// Does everything that is due.
    pub fn run_due_timers(&mut self, now: Boottime) {
        if self.jobs.values().any(|job| now >= self.node_deadline.expires_at(job.until)) {
            // After a stall of this process, a newer deadline may wait in the socket, behind the output of many
            // commands.
            self.handle_messages();
        }
        if self.jobs.values().any(|job| job.is_overdue(now, self.node_deadline)) {
            self.collect_exits();
        }

        self.jobs.values_mut().for_each(|job| job.check_deadlines(now, self.node_deadline, &self.poller));
        self.abandon_unkillable_starts(now);
        if self.strays.values().any(|kill_at| now >= *kill_at) {
            self.adopt_orphans();
            self.finish_jobs_without_children();
        } else if now >= self.next_scan_at() {
            // No event reports that a leftover process has finished starting.
            self.finish_jobs_without_children();
        }

        let is_signal_due = self.jobs.values().any(|job| {
            job.stop.is_some_and(|stop| !stop.is_signaled || (now >= stop.kill_at && now >= self.next_kill_at))
        });
        let has_new_pressure = !self.jobs.is_empty() && self.memory.sample(now);
        if has_new_pressure {
            self.next_scan_at = now;
        }
        if is_signal_due {
            self.scan_processes(now, ScanPurpose::Signal);
        } else if has_new_pressure || now >= self.next_scan_at() {
            self.scan_processes(now, ScanPurpose::Measure);
        }
    }

    /// Finishes the jobs whose child was killed during startup but is in an uninterruptible wait. The pending SIGKILL
    /// prevents the child from ever running the command, so its slot can be freed. The child stays in `main_processes`
    /// until it is reaped.
    fn abandon_unkillable_starts(&mut self, now: Boottime) {
        let mut abandoned = Vec::new();
        for job in self.jobs.values_mut() {
            if job.is_start_unkillable(now) {
                job.record_main_exit(ExitKind::Signaled(libc::SIGKILL));
                abandoned.push(job.lease);
            }
        }
        abandoned.into_iter().for_each(|lease| self.finish(lease));
    }

    /// When the oldest job is old enough to be measured.
    pub fn next_scan_at(&self) -> Boottime {
        let oldest = self.jobs.values().map(|job| job.started.after_ms(MEASURE_AFTER_MS)).min();
        oldest.map_or(Boottime::NEVER, |oldest| oldest.max(self.next_scan_at))
    }

    fn scan_processes(&mut self, now: Boottime, purpose: ScanPurpose) {
        let cpu_before_ms = cpu_ms();
        self.kill_overdue_groups(now);
        let trees = self.find_trees(purpose);

        // Signals take priority over measuring, because a tree with thousands of processes leaves the supervisor little
        // CPU time.
        let should_measure = purpose == ScanPurpose::Measure && now >= self.next_scan_at;
        if should_measure {
            self.measure(&trees, now);
        }

        // This also kills the commands that the measurement has just stopped.
        self.signal(&trees, now);

        if should_measure {
            // Elapsed time is only doubled, unlike CPU time. On an overloaded machine, this leaves half of the time for
            // the node's messages, and a single stall does not leave commands unmeasured for many times its length.
            let cpu_used_ms = cpu_ms().saturating_sub(cpu_before_ms);
            let elapsed_ms = Boottime::now().ms_since(now);
            self.next_scan_at = now.after_ms(SCAN_INTERVAL_MS.max(SCAN_CPU_DIVISOR * cpu_used_ms).max(2 * elapsed_ms));
        }
        self.oom_kills = oom_kills();
    }

    /// Kills the process groups whose grace period is over. This needs no scan, for which a fork bomb would leave the
    /// supervisor hardly any time.
    fn kill_overdue_groups(&self, now: Boottime) {
        for job in self.jobs.values() {
            // The group ID cannot be reused until the command is reaped.
            if !job.has_main_exited() && is_kill_due(job, now) {
                send(-job.pid, Signal::SIGKILL);
            }
        }
    }

    fn find_trees(&mut self, purpose: ScanPurpose) -> ProcessTrees {
        self.adopt_orphans();

        // TERM is sent only once, so it needs the complete process list. An incomplete list is enough for measuring,
        // which only triggers KILL (repeated until no process remains) and provides one of several ways to attribute an
        // orphan.
        let own_pid = std::process::id() as i32;
        let processes = match purpose {
            ScanPurpose::Signal => all_processes(),
            ScanPurpose::Measure => descendants(own_pid),
        };

        let owner = |pid: &i32| self.main_processes.get(pid).or_else(|| self.orphans.get(pid)).copied();
        let trees = group_by_lease(&processes, own_pid, |child| owner(&child.pid));
        self.scanned_processes =
            trees.iter().flat_map(|(lease, tree)| tree.iter().map(|process| (process.pid, *lease))).collect();
        trees
    }

    /// Records the memory of each tree, and stops the commands that use too much.
    fn measure(&mut self, trees: &ProcessTrees, now: Boottime) {
        let is_under_pressure = self.memory.is_under_pressure();
        for (lease, tree) in trees {
            let Some(job) = self.jobs.get_mut(lease).filter(|job| !is_kill_due(job, now)) else { continue };
            if job.start_status.is_pending() {
                // The child's memory is still a copy of the supervisor's.
                continue;
            }

            let estimate = approximate_memory(tree);
            job.record_mapped_bytes(estimate.mapped_bytes);

            // The exact sum is expensive, so it is computed only if it changes a decision.
            let limit = job.max_bytes.unwrap_or(u64::MAX);
            let needs_exact_sum =
                estimate.bytes > limit || (tree.len() > 1 && (estimate.bytes > job.peak_bytes || is_under_pressure));
            let bytes = if needs_exact_sum { proportional_bytes(tree) } else { estimate.bytes };
            job.record_memory(bytes);

            if bytes > limit {
                // Skip the grace period, during which the command could keep growing.
                job.stop(Some(FailureReason::Ram), now);
            }
        }

        if self.exceeds_allocation(trees) {
            self.kill_largest_excess(0, FULL_ALLOCATION_MESSAGE, now);
        } else if is_under_pressure {
            self.kill_largest_excess(EXCESS_BYTES_MIN, LOW_MEMORY_MESSAGE, now);
        }
    }

    /// Whether Slurm would kill the allocation at its next poll. Rejected alternative: ask Slurm afterward. It reports
    /// only a SIGKILL, and the worker and its other jobs would be lost too.
    fn exceeds_allocation(&self, trees: &ProcessTrees) -> bool {
        let Some(AllocationMemory { limit_mb, is_proportional }) = self.allocation_memory else { return false };
        let own = [Pid::this(), Pid::parent()].into_iter().filter_map(|pid| process(pid.as_raw()));
        let all: Vec<Process> = trees.values().flatten().cloned().chain(own).collect();

        let exceeds = |bytes: u64| bytes >> 20 >= limit_mb;
        exceeds(all.iter().map(|process| process.resident_bytes).sum())
            && (!is_proportional || exceeds(proportional_bytes(&all)))
    }

    /// Kills the command that exceeds its memory request the most, before the kernel or Slurm chooses the victims.
    /// Only one command is killed at a time, because the amount of freed memory is known only after it exits.
    fn kill_largest_excess(&mut self, excess_bytes_min: u64, cause: &'static str, now: Boottime) {
        if self.jobs.values().any(RunningCommand::is_killed_for_memory) {
            return;
        }

        let candidates = self.jobs.values_mut().filter(|job| job.stop.is_none());
        let victim = candidates.max_by_key(|job| (job.excess_bytes(), job.peak_bytes));
        if let Some(job) = victim.filter(|job| job.excess_bytes() >= excess_bytes_min) {
            job.kill_for_memory(cause, now);
        }
    }

    fn signal(&mut self, trees: &ProcessTrees, now: Boottime) {
        for (lease, job) in &mut self.jobs {
            let tree = trees.get(lease).map_or_default(Vec::as_slice);
            let Some(stop) = &mut job.stop else {
                if job.leftovers.is_working() {
                    // The filters share the process group, so each process is signaled separately.
                    let due = job.leftovers.take_due_signals(tree, now, job.grace_ms);
                    terminate_tree(&due.terminate);
                    due.kill.iter().for_each(|process| send(process.pid, Signal::SIGKILL));
                }
                continue;
            };
            if now >= stop.kill_at {
                kill_tree(tree, job.pid);
                self.next_kill_at = now.after_ms(KILL_RETRY_MS);
            } else if !stop.is_signaled {
                let unsignaled = tree.iter().filter(|process| !job.leftovers.has_terminated(process.pid));
                terminate_tree(&unsignaled.cloned().collect::<Vec<_>>());
            }
            stop.is_signaled = true;
        }
    }
}

fn is_kill_due(job: &RunningCommand, now: Boottime) -> bool {
    job.stop.is_some_and(|stop| now >= stop.kill_at)
}

/// Returns the CPU time that this thread has used.
fn cpu_ms() -> u64 {
    ClockId::CLOCK_THREAD_CPUTIME_ID.now().map_or(0, |time| Duration::from(time).as_millis() as u64)
}

/// Sends TERM to each process, and CONT, because a stopped process does not handle TERM.
fn terminate_tree(tree: &[Process]) {
    for signal in [Signal::SIGTERM, Signal::SIGCONT] {
        tree.iter().for_each(|process| send(process.pid, signal));
    }
}

/// Kills groups first: the kernel kills a whole group in one step, so no process escapes by forking. Only groups that
/// the tree created itself are killed, because a process can join another group.
fn kill_tree(tree: &[Process], main: i32) {
    let is_own = |group: i32| group == main || tree.iter().any(|process| process.pid == group);
    let mut groups: Vec<i32> = tree.iter().map(|process| process.group).filter(|group| is_own(*group)).collect();
    groups.sort_unstable();
    groups.dedup();

    groups.iter().for_each(|group| send(-group, Signal::SIGKILL));
    let outside = tree.iter().filter(|process| groups.binary_search(&process.group).is_err());
    outside.for_each(|process| send(process.pid, Signal::SIGKILL));
}

fn send(target: i32, signal: Signal) {
    // The process may have exited since the scan. Signaling a setuid program can fail, and the next round retries.
    let _ = kill(Pid::from_raw(target), signal);
}

/// How many processes the kernel has killed for lack of memory, on the whole machine.
pub fn oom_kills() -> u64 {
    let counters = procfs::read("/proc/vmstat").unwrap_or_default();
    let count = counters.lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok());
    count.unwrap_or(0)
}
