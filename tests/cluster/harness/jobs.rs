//! Sets up and lists jobs.

use serde_json::Value;

use super::{
    cli::{bash, bash_ok},
    cluster::Cluster,
    session::Session,
};

/// Starts a cluster in which job 1 failed, job 2 is delayed and job 3 is on hold. All jobs are in the group `night`.
pub fn cluster_with_held_job() -> Cluster {
    let cluster = Cluster::of_one();
    assert_eq!(bash(&cluster, "raftq submit -g night --wait -- false").code, 1);
    bash_ok(&cluster, "raftq submit -g night --delay 1d -- true");
    bash_ok(&cluster, "raftq submit -g night -q unserved -- true");
    bash_ok(&cluster, "raftq hold 3 --reason 'not before Monday'");
    assert_eq!(listed_statuses(&cluster), "buried delayed buried");
    cluster
}

/// Returns the status of each job that `raftq list` prints, separated by spaces.
pub fn listed_statuses(cluster: &Cluster) -> String {
    bash_ok(cluster, "raftq list -o status").split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns the scheduled time of each job that the schedule submitted, in job order.
pub fn scheduled_times(session: &Session, name: &str) -> Vec<String> {
    let jobs = session.client.list(&format!("queue={}&fields=id,reasons&archived=true", session.queue));
    let slot = |job: &Value| {
        let text =
            job["reasons"].as_array().and_then(|reasons| reasons.last()).and_then(|reason| reason["text"].as_str());
        let text = text.unwrap_or_else(|| panic!("no reason: {job}"));
        text.strip_prefix(&format!("schedule {name}, slot ")).unwrap_or_else(|| panic!("no slot: {text}")).to_owned()
    };
    jobs.iter().map(slot).collect()
}
