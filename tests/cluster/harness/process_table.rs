//! Looks for processes in `/proc`.

use std::fs;

/// Returns a token that appears in no other command line on this machine.
pub fn unique_marker() -> String {
    format!("4{:09}", rand::random::<u32>() % 1_000_000_000)
}

/// Returns the processes whose command line contains `token`. Zombies have no command line.
pub fn processes_with(token: &str) -> Vec<i32> {
    let entries = fs::read_dir("/proc").expect("/proc is readable").flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let has_token = |pid: &i32| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        line.windows(token.len()).any(|window| window == token.as_bytes())
    };
    pids.filter(has_token).collect()
}

pub fn assert_no_process_with(token: &str, description: &str) {
    assert_eq!(processes_with(token), Vec::<i32>::new(), "{description}");
}

/// Returns whether a process is running. A zombie is treated as dead.
pub fn is_alive(pid: &str) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let state = status.lines().find_map(|line| line.strip_prefix("State:"));
    state.is_some_and(|state| !state.trim_start().starts_with(['Z', 'X']))
}
