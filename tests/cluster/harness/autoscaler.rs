//! Observes and controls `raftq runners`.

use std::collections::BTreeSet;

use super::{cluster::Cluster, process::Process, session::Session};

/// Returns the explanation that `raftq why` gives for a job.
pub fn wait_explanation(session: &Session, id: u64) -> String {
    session.get(&format!("/v1/jobs/{id}/why")).ok()["why"].to_string()
}

/// Returns the names of the workers that `raftq runners` has started.
pub fn started_workers(session: &Session) -> BTreeSet<String> {
    let response = session.get("/v1/workers").ok();
    let workers = response["workers"].as_array().expect("a list").iter();
    let names = workers.filter_map(|worker| worker["id"].as_str().filter(|id| id.starts_with("raftq-")));
    names.map(str::to_owned).collect()
}

/// Revokes the lease of a killed autoscaler, which would otherwise remain valid for another minute.
pub fn revoke_autoscaler_lease(cluster: &Cluster, session: &Session) {
    let running = session.get("/v1/jobs?queue=raftq-runners&status=running&fields=ops").ok();
    for job in running["jobs"].as_array().expect("a list") {
        let worker = job["ops"][0]["worker"].as_str().expect("a running job has a worker");
        let (code, printed) = Process::output(cluster, &["worker", "evict", worker, "--force"]);
        assert_eq!(code, Some(0), "{printed}");
    }
}
