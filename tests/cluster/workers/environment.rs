//! Tests of the variables that commands inherit from their submitter and from their worker.

use serde_json::json;

use crate::harness::{Cluster, Process, Session};

/// Two variables in the submitter's shell. A flag also sets the second variable.
const SHELL: [(&str, &str); 2] = [("FROM_SHELL", "a b"), ("IN_BOTH", "shell")];
/// Writes the variables that the command receives to its result file.
const SHOW: &str = r#"printf '"%s,%s,%s"' "$FROM_SHELL" "$IN_BOTH" "$FROM_FLAG" > "$RAFTQ_RESULT_FILE""#;

#[test]
fn submit_with_env_inherit_reaches_pool_and_remote_commands() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "1"]);
    let flags = ["-e", "IN_BOTH=flag", "-e", "FROM_FLAG=c", "--shell", SHOW];

    for queue in ["default", "remote"] {
        let submit = |more: &[&str]| {
            let arguments = [&["submit", "--wait", "--json", "-q", queue], more, &flags].concat();
            let (code, printed) = Process::output_with(&cluster, &SHELL, &arguments);
            assert_eq!(code, Some(0), "{queue}: {printed}");
            let first = printed.lines().next().unwrap_or_default();
            let id = serde_json::from_str::<serde_json::Value>(first).unwrap()["id"].as_u64().unwrap();
            session.job(id)["ops"][0]["result"].clone()
        };
        assert_eq!(submit(&["--env-inherit"]), "a b,flag,c", "{queue}");
        assert_eq!(submit(&[]), ",flag,c", "{queue}: nothing is inherited unasked");
    }
}

/// The request contains more environments than the cluster stores in one batch.
#[test]
fn submit_large_batch_preserves_each_environment() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let show = r#"printf '"%s"' "$BUILD_ID" > "$RAFTQ_RESULT_FILE""#;
    let run = [0, 1_099];
    let job = |build| {
        let queue = if run.contains(&build) { &*session.queue } else { "hold" };
        json!({"queue": queue, "shell": show, "environment": {"BUILD_ID": format!("{build}")}})
    };

    let submitted = session.submit_all(&(0..1_100).map(job).collect::<Vec<_>>());
    let refused: Vec<_> = submitted.iter().filter(|result| !result["id"].is_u64()).collect();
    assert!(refused.is_empty(), "{refused:?}");

    Process::output_with(&cluster, &[], &["worker", "--queue", &session.queue, "--exit-when-idle"]);
    for build in run {
        let id = submitted[build]["id"].as_u64().unwrap();
        assert_eq!(session.job(id)["ops"][0]["result"], build.to_string());
    }
}

#[test]
fn worker_passes_machine_variables_but_no_credentials() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let own = [("CUDA_VISIBLE_DEVICES", "1"), ("SLURM_JOB_ID", "77"), ("SLURM_JWT", "secret"), ("A", "a"), ("B", "b")];
    let _worker = Process::start_with(&cluster, "worker", &own, &["worker", "--queue", "remote", "--pass-env", "A"]);
    let show = r#"test -n "$USER" && test "$USER" = "$LOGNAME" &&
        printf '"%s"' "$CUDA_VISIBLE_DEVICES,$SLURM_JOB_ID,$SLURM_JWT,$A,$B,$RAFTQ_CORES" > "$RAFTQ_RESULT_FILE""#;
    let id = session.submit(&json!({"queue": "remote", "shell": show, "environment": {"CUDA_VISIBLE_DEVICES": "0"}}));
    assert_eq!(session.wait_status(id, "success")["ops"][0]["result"], "1,77,,a,,1");
}

#[test]
fn worker_with_gpus_overrides_the_jobs_own_device_list() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--gpus", "0", "--cores", "4"]);
    let show = r#"printf '"%s"' "${CUDA_VISIBLE_DEVICES-unset},$RAFTQ_CORES" > "$RAFTQ_RESULT_FILE""#;
    let list = json!({"CUDA_VISIBLE_DEVICES": "0"});
    let spec = json!({"queue": "remote", "shell": show, "environment": list, "env": list, "needs": {"cores": 2.5}});
    assert_eq!(session.wait_status(session.submit(&spec), "success")["ops"][0]["result"], ",3");
}
