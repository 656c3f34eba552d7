//! Captures the views that the CLI prints on a terminal and to a pipe.

use super::{
    cli::{bash, bash_ok},
    cluster::Cluster,
};

/// API names that must not appear in these views.
const API_NAMES: [&str; 6] = ["buried", "queued", "held_by", "_ms", "_mb", "exit_nonzero"];

/// Runs `raftq ARGUMENTS` on a pseudo-terminal, and returns the text with single spaces between the words of each line.
#[track_caller]
pub fn on_terminal(cluster: &Cluster, arguments: &str) -> String {
    on_terminal_of_width(cluster, 160, arguments)
}

#[track_caller]
pub fn on_terminal_of_width(cluster: &Cluster, width: usize, arguments: &str) -> String {
    let line = format!("script -qec 'stty columns {width} rows 50; raftq --color never {arguments}' /dev/null");
    let output = bash(cluster, &line);
    assert_eq!(output.code, 0, "{arguments}: {}", output.stdout);
    assert!(!output.stdout.contains(['\x1b', '\x07']), "{arguments}: {:?}", output.stdout);
    output.stdout.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ") + "\n").collect()
}

#[track_caller]
pub fn assert_view(cluster: &Cluster, arguments: &str, fragments: &[&str]) {
    let view = on_terminal(cluster, arguments);
    for fragment in fragments {
        assert!(view.contains(fragment), "`raftq {arguments}` lacks `{fragment}`:\n{view}");
    }
    assert!(!API_NAMES.iter().any(|name| view.contains(name)), "`raftq {arguments}` shows an API name:\n{view}");
}

/// Runs `raftq ARGUMENTS` without a terminal, and returns its standard output.
#[track_caller]
pub fn piped(cluster: &Cluster, arguments: &str) -> String {
    bash_ok(cluster, &format!("raftq {arguments}"))
}

/// Runs `raftq ARGUMENTS` without a terminal, checks that it succeeds with this note, and returns its standard output.
#[track_caller]
pub fn piped_with_note(cluster: &Cluster, arguments: &str, note: &str) -> String {
    let output = bash(cluster, &format!("raftq {arguments}"));
    assert_eq!(output.code, 0, "`raftq {arguments}` lacks `{note}`:\n{}", output.stderr);
    assert!(output.stderr.contains(note), "`raftq {arguments}` lacks `{note}`:\n{}", output.stderr);
    output.stdout
}
