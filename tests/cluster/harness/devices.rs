//! Jobs that report their assigned devices, and hold them until the test lets them finish.

use std::fs;

use serde_json::{Value, json};

use super::{
    cluster::{Cluster, SETTLE},
    wait::eventually,
};

/// Returns a job that records its devices in the file `devices-ID`, and runs until that file is removed.
pub fn holding_job(cluster: &Cluster, queue: &str, resources: Value) -> Value {
    let line = "echo \"${CUDA_VISIBLE_DEVICES-unset}\" > new-$RAFTQ_JOB_ID; mv new-$RAFTQ_JOB_ID devices-$RAFTQ_JOB_ID; \
                while test -e devices-$RAFTQ_JOB_ID; do sleep 0.02; done";
    json!({"queue": queue, "shell": line, "cwd": cluster.directory(), "resources": resources})
}

/// Waits until a holding job runs, and returns its device list.
pub fn devices_of(cluster: &Cluster, id: u64) -> String {
    let file = cluster.directory().join(format!("devices-{id}"));
    eventually(&format!("job {id} runs"), SETTLE, || fs::read_to_string(&file).ok()).trim().to_owned()
}

pub fn finish_holding_job(cluster: &Cluster, id: u64) {
    fs::remove_file(cluster.directory().join(format!("devices-{id}"))).expect("the job is running");
}
