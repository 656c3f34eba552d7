//! Kills the commands of a supervisor that was itself killed. These commands become children of the node, which is a
//! child subreaper only for this purpose. The node identifies them by the supervisor's marker.

use std::{
    collections::HashSet,
    process::Child,
    time::{Duration, Instant},
};

use nix::{
    sys::{
        prctl,
        signal::{Signal, kill},
        wait::{WaitPidFlag, waitpid},
    },
    unistd::{Pid, geteuid},
};

use crate::sys::{
    cgroup::Cgroup,
    process_tree::{
        Process, all_processes, children_of, group_by_lease, is_starting_command, lease_in_environment, user,
    },
    user::can_switch_users,
};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long to keep killing. Only a process that is blocked in the kernel can survive KILL for this long.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

pub fn become_subreaper() -> std::io::Result<()> {
    Ok(prctl::set_child_subreaper(true)?)
}

/// Waits for the supervisor to exit, and kills it after the time limit. Then kills the processes that it left behind:
/// members of its cgroup, processes with its marker, and the process groups of its commands.
pub fn reap_supervisor(
    mut supervisor: Child,
    time_limit: Duration,
    marker: &str,
    groups: HashSet<i32>,
) -> std::io::Result<()> {
    let deadline = Instant::now() + time_limit;
    // An error means that the supervisor is no longer a child of this process, so it has exited.
    while let Ok(None) = supervisor.try_wait() {
        if Instant::now() >= deadline {
            supervisor.kill()?;
        }
        std::thread::sleep(POLL_INTERVAL);
    }

    let mut orphans = Orphans { marker, groups, cgroup: Cgroup::for_supervisor(marker), members: HashSet::new() };
    let deadline = Instant::now() + KILL_TIMEOUT;
    while orphans.kill() > 0 && Instant::now() < deadline {
        std::thread::sleep(POLL_INTERVAL);
    }
    if let Some(cgroup) = orphans.cgroup {
        cgroup.remove();
    }
    Ok(())
}

/// What is known of the processes that a dead supervisor has left.
struct Orphans<'a> {
    marker: &'a str,
    groups: HashSet<i32>,
    cgroup: Option<Cgroup>,
    /// All processes that were ever seen in the cgroup. A cgroup doesn't list its zombies.
    members: HashSet<i32>,
}

impl Orphans<'_> {
    /// Kills and reaps the orphans. Returns how many there were, including zombies.
    fn kill(&mut self) -> usize {
        if let Some(cgroup) = &self.cgroup {
            self.members.extend(cgroup.members());
            cgroup.kill();
        }

        let own_pid = std::process::id() as i32;
        let processes = all_processes();
        let trees = group_by_lease(&processes, own_pid, |child| self.is_ours(child).then_some(0));
        let live_pids = trees.into_values().flatten().map(|process| process.pid);
        let zombies = children_of(own_pid, &processes).filter(|child| child.is_zombie && self.is_known(child));
        let pids: Vec<i32> = live_pids.chain(zombies.map(|child| child.pid)).collect();

        for pid in pids.iter().map(|pid| Pid::from_raw(*pid)) {
            let _may_have_ended = kill(pid, Signal::SIGKILL);
            // Reaps the process even if this returns an error: nix reads the status only after the system call.
            let _may_not_be_a_child_yet = waitpid(pid, Some(WaitPidFlag::WNOHANG));
        }
        pids.len()
    }

    fn is_known(&self, process: &Process) -> bool {
        self.groups.contains(&process.group) || self.members.contains(&process.pid)
    }

    fn is_ours(&self, process: &Process) -> bool {
        self.is_known(process)
            || is_starting_command(process.pid, self.marker)
            || lease_in_environment(process.pid, self.marker).is_some()
            || runs_as_other_user(process.pid)
    }
}

/// Whether a child of this process is a command that runs as another user. A node or worker starts nothing else as
/// another user. A process that cannot switch users may still have setuid children, which it cannot kill.
fn runs_as_other_user(child: i32) -> bool {
    user(child).is_some_and(|user| user != geteuid().as_raw()) && can_switch_users()
}
