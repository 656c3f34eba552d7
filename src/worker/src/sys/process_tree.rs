//! Reads process trees from /proc. Processes start and exit during a scan, so the result is not a consistent snapshot.
//! It is exact where it matters: a child of this subreaper stays listed until it is reaped here, so a tree with no such
//! child is gone.

use std::{
    collections::{HashMap, HashSet},
    fs,
    path::Path,
};

use super::procfs;
use crate::{
    protocol::{LEASE_VARIABLE, MARKER_VARIABLE},
    supervisor::ARGUMENT,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    pub pid: i32,
    pub parent: i32,
    pub group: i32,
    pub is_zombie: bool,
    /// Whether the process is running or waiting for a core.
    pub is_runnable: bool,
    /// Whether the process waits in the kernel, for example for a lock or a disk.
    pub is_blocked: bool,
    /// With the pages of mapped files.
    pub resident_bytes: u64,
}

/// The memory of a tree without the pages of mapped files, which the kernel drops when it needs memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TreeMemory {
    pub bytes: u64,
    /// The mapped files of the process that holds most of them.
    pub mapped_bytes: u64,
}

/// All processes of the machine.
pub fn all_processes() -> Vec<Process> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter_map(process).collect()
}

/// Returns the descendants of `root`, at a cost that is independent of the machine's other processes. The kernel can
/// omit a child while its siblings exit, so the result is suitable for measuring but not for signaling. On kernels
/// without CONFIG_PROC_CHILDREN, this returns all processes.
pub fn descendants(root: i32) -> Vec<Process> {
    if !Path::new(&format!("/proc/{root}/task/{root}/children")).exists() {
        return all_processes();
    }
    let mut pending = vec![root];
    let mut found = HashSet::new();
    while let Some(parent) = pending.pop() {
        // The kernel lists children separately for each thread.
        for thread in fs::read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten() {
            let children = read_pids(&thread.path().join("children")).unwrap_or_default();
            pending.extend(children.into_iter().filter(|child| found.insert(*child)));
        }
    }
    found.into_iter().filter_map(process).collect()
}

/// The process ids in a file.
fn read_pids(file: &Path) -> Option<Vec<i32>> {
    Some(procfs::read(file).ok()?.split_ascii_whitespace().filter_map(|pid| pid.parse().ok()).collect())
}

pub fn process(pid: i32) -> Option<Process> {
    parse_stat(pid, &procfs::read(format!("/proc/{pid}/stat")).ok()?)
}

/// Parses `pid (name) state parent group ...`. The name may contain anything, even parentheses and spaces.
fn parse_stat(pid: i32, stat: &str) -> Option<Process> {
    let (_, after_name) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = after_name.split(' ').collect();
    Some(Process {
        pid,
        parent: fields.get(1)?.parse().ok()?,
        group: fields.get(2)?.parse().ok()?,
        is_zombie: matches!(*fields.first()?, "Z" | "X"),
        is_runnable: *fields.first()? == "R",
        is_blocked: *fields.first()? == "D",
        resident_bytes: fields.get(21)?.parse::<u64>().ok()? * page_bytes(),
    })
}

/// Returns a cheap sum of the processes' memory. Shared memory is counted once per process, which overestimates forked
/// workers.
pub fn approximate_memory(tree: &[Process]) -> TreeMemory {
    tree.iter().fold(TreeMemory::default(), |sum, process| {
        // A process that has exited since the scan holds no memory.
        let status = procfs::read(format!("/proc/{}/status", process.pid)).unwrap_or_default();
        let is_alive = status.contains("VmRSS:");
        let resident = if is_alive { process.resident_bytes } else { 0 };
        let own = sum_status_fields(&status, &["RssAnon:", "RssShmem:"]).unwrap_or(resident);
        let mapped = sum_status_fields(&status, &["RssFile:"]).unwrap_or(0);
        TreeMemory { bytes: sum.bytes + own, mapped_bytes: sum.mapped_bytes.max(mapped) }
    })
}

/// Sums the values of lines such as `RssAnon:   1234 kB`, in bytes.
fn sum_status_fields(text: &str, names: &[&str]) -> Option<u64> {
    let kib = |name: &str| {
        let amount = text.lines().find_map(|line| line.strip_prefix(name)?.trim().strip_suffix(" kB"))?;
        amount.parse::<u64>().ok()
    };
    names.iter().map(|name| kib(name)).sum::<Option<u64>>().map(|kib| kib * 1024)
}

/// Returns the exact sum, which divides each shared page among its processes. This makes the kernel walk all page
/// tables. If a process's share is unavailable, its full resident size is used. A process that has exited is not
/// counted: forked processes often exit together, and each would add the memory that they shared.
pub fn proportional_bytes(tree: &[Process]) -> u64 {
    tree.iter().map(|process| proportional(process.pid).unwrap_or(process.resident_bytes)).sum()
}

fn proportional(pid: i32) -> Option<u64> {
    let process = Path::new("/proc").join(pid.to_string());
    let sums = match procfs::read(process.join("smaps_rollup")) {
        Ok(sums) => sums,
        // ESRCH indicates a zombie.
        Err(error) if error.raw_os_error() == Some(libc::ESRCH) || !process.exists() => return Some(0),
        Err(_) => return None,
    };
    // Kernels before 5.4 report only the total.
    sum_status_fields(&sums, &["Pss_Anon:", "Pss_Shmem:"]).or_else(|| sum_status_fields(&sums, &["Pss:"]))
}

fn page_bytes() -> u64 {
    // SAFETY: no memory is passed.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).expect("every Linux knows its page size")
}

/// The children of this process, which must have a single thread. On kernels without CONFIG_PROC_CHILDREN this reads
/// all of /proc.
pub fn own_children() -> Vec<i32> {
    let own = std::process::id() as i32;
    read_pids(Path::new(&format!("/proc/{own}/task/{own}/children")))
        .unwrap_or_else(|| children_of(own, &all_processes()).map(|process| process.pid).collect())
}

pub fn children_of(parent: i32, processes: &[Process]) -> impl Iterator<Item = &Process> {
    processes.iter().filter(move |process| process.parent == parent)
}

/// Returns the process's user ID, which, unlike its environment, any user can read.
pub fn user(pid: i32) -> Option<u32> {
    let status = procfs::read(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("Uid:"))?.split_ascii_whitespace().next()?.parse().ok()
}

/// Whether the process is ready to run but has not yet used a clock tick of CPU time. Such a process may still be
/// between `fork` and its redirections.
pub fn is_starting(pid: i32) -> bool {
    let stat = procfs::read(format!("/proc/{pid}/stat")).unwrap_or_default();
    let fields: Vec<&str> = stat.rsplit_once(") ").map_or("", |(_, after_name)| after_name).split(' ').collect();
    // The state, and the time in user mode and in the kernel.
    matches!((fields.first(), fields.get(11), fields.get(12)), (Some(&("R" | "D")), Some(&"0"), Some(&"0")))
}

/// Whether the process's standard input is an unnamed pipe. This reads only the link, and never the file behind it.
pub fn reads_from_pipe(pid: i32) -> bool {
    fs::read_link(format!("/proc/{pid}/fd/0")).is_ok_and(|target| target.to_string_lossy().starts_with("pipe:"))
}

/// The lease under which this supervisor started the process. Read from the environment, so `None` if the process has
/// cleared it.
pub fn lease_in_environment(pid: i32, marker: &str) -> Option<u64> {
    let environment = procfs::read(format!("/proc/{pid}/environ")).ok()?;
    let value =
        |name: &str| environment.split('\0').find_map(|variable| variable.strip_prefix(name)?.strip_prefix('='));
    if value(MARKER_VARIABLE)? != marker {
        return None;
    }
    value(LEASE_VARIABLE)?.parse().ok()
}

/// Whether the process is a child of the supervisor with this marker and has not yet become its command. At that stage,
/// the child still has the supervisor's command line and none of the command's environment.
pub fn is_starting_command(pid: i32, marker: &str) -> bool {
    let command_line = procfs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    command_line.split('\0').skip(1).take(2).eq([ARGUMENT, marker])
}

/// Groups the living descendants of `root` by lease. `lease_of` returns the lease of each child of `root`.
pub fn group_by_lease(
    processes: &[Process],
    root: i32,
    lease_of: impl Fn(&Process) -> Option<u64>,
) -> HashMap<u64, Vec<Process>> {
    let mut children: HashMap<i32, Vec<&Process>> = HashMap::new();
    processes.iter().for_each(|process| children.entry(process.parent).or_default().push(process));

    let mut trees: HashMap<u64, Vec<Process>> = HashMap::new();
    for top in children.remove(&root).unwrap_or_default() {
        let Some(lease) = lease_of(top) else { continue };
        let tree = trees.entry(lease).or_default();
        let mut pending = vec![top];
        while let Some(process) = pending.pop() {
            // Remove the children instead of only reading them: processes change while /proc is read, so the lists may
            // contain a cycle.
            pending.extend(children.remove(&process.pid).unwrap_or_default());
            if !process.is_zombie {
                tree.push(process.clone());
            }
        }
    }
    trees
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(pid: i32, parent: i32) -> Process {
        Process { pid, parent, group: pid, is_zombie: false, is_runnable: false, is_blocked: false, resident_bytes: 0 }
    }

    #[test]
    fn parse_stat_survives_strange_names() {
        let stat = "7 (a) R 1 (b)) S 3 5 5 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 1 0 100 1000000 250 18446744073709551615";
        let parsed = parse_stat(7, stat).unwrap();
        assert_eq!(
            parsed,
            Process {
                pid: 7,
                parent: 3,
                group: 5,
                is_zombie: false,
                is_runnable: false,
                is_blocked: false,
                resident_bytes: 250 * page_bytes()
            }
        );
        assert_eq!(parse_stat(7, "7 (cut"), None);
        assert_eq!(parse_stat(7, ""), None);
    }

    #[test]
    fn all_processes_includes_current_process() {
        let own = std::process::id() as i32;
        let found = all_processes().into_iter().find(|process| process.pid == own).unwrap();
        assert!(found.resident_bytes > 0);
        assert!(!found.is_zombie);
    }

    #[test]
    fn descendants_are_found_across_threads() {
        use std::{io::BufRead, process::Stdio};

        // Each test runs on a separate thread.
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", "sleep 60 & echo $!; wait"]).stdout(Stdio::piped());
        let mut child = shell.spawn().unwrap();
        let grandchild = std::io::BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let pids = [child.id() as i32, grandchild.parse().unwrap()];
        let found = descendants(std::process::id() as i32);
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(pids[1]), nix::sys::signal::SIGKILL).unwrap();
        child.wait().unwrap();
        assert!(pids.iter().all(|pid| found.iter().any(|process| process.pid == *pid)), "{pids:?} in {found:?}");
    }

    #[test]
    fn proportional_bytes_do_not_exceed_resident_bytes() {
        let own = [process_of(std::process::id() as i32)];
        let exact = proportional_bytes(&own);
        let quick = approximate_memory(&own).bytes;
        // Other threads of these tests change the memory in between.
        assert!(exact > 0, "{exact} of {quick}");
        assert!(exact <= quick + (64 << 20), "{exact} of {quick}");
    }

    #[test]
    fn mapped_files_are_excluded_from_process_memory() {
        let program = std::env::current_exe().unwrap();
        let size = fs::metadata(&program).unwrap().len();
        let before = approximate_memory(&[process_of(std::process::id() as i32)]);
        assert!(before.mapped_bytes > 0, "its program is one: {before:?}");
        assert!(before.mapped_bytes < size + (64 << 20), "its program is one: {before:?}");
        let text = "VmRSS:\t  4 kB\nRssAnon:\t     3 kB\nRssFile:\t   900 kB\nRssShmem:\t     2 kB\n";
        assert_eq!(sum_status_fields(text, &["RssAnon:", "RssShmem:"]), Some(5 << 10));
        assert_eq!(sum_status_fields(text, &["RssAnon:", "Pss:"]), None);
    }

    #[test]
    fn exited_process_has_no_memory() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let pid = child.id() as i32;
        while !process_of(pid).is_zombie {
            std::thread::yield_now();
        }
        let ended = [Process { resident_bytes: 7, ..process(pid, 0) }];

        assert_eq!(proportional_bytes(&ended), 0);
        assert_eq!(approximate_memory(&ended), TreeMemory::default());

        child.wait().unwrap();
        assert_eq!(proportional_bytes(&ended), 0);
    }

    #[test]
    fn user_of_this_process_is_known() {
        assert_eq!(user(std::process::id() as i32), Some(nix::unistd::getuid().as_raw()));
        assert_eq!(user(0), None);
    }

    fn process_of(pid: i32) -> Process {
        super::process(pid).unwrap()
    }

    #[test]
    fn by_lease_follows_the_tree_below_each_child() {
        let processes =
            [process(10, 1), process(11, 10), process(12, 11), process(20, 1), process(30, 2), process(40, 1)];
        let sorted = group_by_lease(&processes, 1, |top| (top.pid != 40).then_some(top.pid as u64));
        let pids = |lease: u64| sorted[&lease].iter().map(|process| process.pid).collect::<Vec<_>>();
        assert_eq!(pids(10), vec![10, 11, 12]);
        assert_eq!(pids(20), vec![20]);
        assert_eq!(sorted.len(), 2);
    }

    #[test]
    fn by_lease_terminates_on_cycle() {
        let processes = [process(10, 1), process(11, 12), process(12, 11), process(10, 10)];
        assert_eq!(group_by_lease(&processes, 1, |_| Some(1))[&1].len(), 2);
    }
}
