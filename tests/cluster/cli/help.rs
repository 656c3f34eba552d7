//! Tests of the grouped help and of the two forms of nouns.

use crate::harness::{Cluster, bash};

#[test]
fn print_help_any_form_groups_the_commands() {
    let cluster = Cluster::of_one();
    for line in ["raftq --help", "raftq -h", "raftq help"] {
        let output = bash(&cluster, line);
        assert_eq!(output.code, 0, "{line}");
        assert!(output.stdout.contains("\nChange jobs:\n  retry "), "{line}: {}", output.stdout);
    }
    let output = bash(&cluster, "raftq");
    assert_eq!(output.code, 2);
    assert!(output.stderr.contains("\nChange jobs:\n  retry "), "{}", output.stderr);
}

#[test]
fn list_noun_either_form_prints_the_same_output() {
    let cluster = Cluster::of_one();
    assert_eq!(bash(&cluster, "raftq submit -q unserved -- true").code, 0);
    assert_eq!(bash(&cluster, "raftq schedule add nightly --every 1d --paused -- true").code, 0);
    for (plural, singular) in
        [("jobs", "job list"), ("schedules", "schedule list"), ("tokens", "token list"), ("pool", "pool status")]
    {
        let [first, second] = [plural, singular].map(|form| bash(&cluster, &format!("raftq {form}")));
        assert_eq!(first.code, 0, "{plural}: {}{}", first.stderr, second.stderr);
        assert_eq!(second.code, 0, "{plural}: {}{}", first.stderr, second.stderr);
        assert_eq!(first.stdout, second.stdout, "{plural}");
    }
}
