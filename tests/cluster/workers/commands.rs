//! Tests of the output and child jobs of commands. The pool and `raftq worker` must behave identically.

use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Cluster, Process, Session, eventually};

/// Runs `check` with a queue of the pool, and then with a queue of a remote worker.
fn everywhere(check: impl Fn(&Session, &str)) {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    eventually("what is new applies", Duration::from_secs(20), || {
        (session.get("/v1/cluster").ok()["feature_level"].as_u64() >= Some(2)).then_some(())
    });
    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "2"]);
    check(&session, "default");
    check(&session, "remote");
}

fn result(job: &Value) -> &Value {
    &job["ops"][0]["result"]
}

#[test]
fn binary_logs_and_checkpoints_are_delivered_without_failure() {
    everywhere(|session, queue| {
        let line = r#"if test -e $RAFTQ_CHECKPOINT_FILE; then wc -c < $RAFTQ_CHECKPOINT_FILE > $RAFTQ_RESULT_FILE; exit; fi
            long=$(printf '%4000s' | tr ' ' '\351')
            echo "::raftq log $long"; echo "::raftq progress 50% $long"; printf ' 10%%\r::raftq log told\r\n'
            head -c 200000 /dev/urandom > $RAFTQ_CHECKPOINT_FILE; exit 1"#;
        let id = session.submit(&json!({"queue": queue, "shell": line, "retries": 1, "backoff": {"base_ms": 1}}));

        let job = session.wait_status(id, "success");
        assert_eq!(result(&job), &json!(200_000), "{queue}: {job}");

        let log = session.get(&format!("/v1/jobs/{id}/log")).ok();
        let texts: Vec<&str> = log["log"].as_array().unwrap().iter().filter_map(|line| line["text"].as_str()).collect();
        assert_eq!(texts.len(), 2, "{queue}: {texts:?}");
        assert!(texts[0].starts_with('\u{fffd}'), "{queue}: {texts:?}");
        assert_eq!(texts[1], "told", "{queue}: {texts:?}");
    });
}

#[test]
fn redirect_output_writes_to_specified_files() {
    everywhere(|session, queue| {
        let directory = session.cluster.directory().canonicalize().expect("the directory exists").join(queue);
        std::fs::create_dir(&directory).expect("a new directory");
        let spec = json!({
            "queue": queue, "cwd": directory, "retries": 1, "backoff": {"base_ms": 1},
            "shell": "echo attempt $RAFTQ_ATTEMPT; echo oops >&2; test $RAFTQ_ATTEMPT = 2",
            "stdout_file": "out-%j.txt", "stderr_file": directory.join("100%%.err"),
        });

        let id = session.submit(&spec);
        let job = session.wait_status(id, "success");
        assert_eq!(job["ops"][0]["history"][0]["stdout"], Value::Null, "{queue}: {job}");
        let read = |name: &str| std::fs::read_to_string(directory.join(name)).expect(name);
        assert_eq!(read(&format!("out-{id}.txt")), "attempt 1\nattempt 2\n");
        assert_eq!(read("100%.err"), "oops\noops\n");

        let nowhere = session.submit(&json!({"queue": queue, "shell": "true", "stdout_file": "/dev/null/directory/x"}));
        let error = session.wait_status(nowhere, "buried")["ops"][0]["history"][0]["error"].to_string();
        assert!(error.contains("stdout_file /dev/null/directory/x: Not a directory"), "{queue}: {error}");
    });
}

/// `jq` and `json.dump` write JSON over several lines.
#[test]
fn jobs_file_with_multiline_json_is_accepted() {
    everywhere(|session, queue| {
        let specs = "{\n  \"queue\": \"QUEUE\",\n  \"sleep\": 0\n}\n[{\"sleep\": 0},\n {\"sleep\": 0}]\n"
            .replace("QUEUE", queue);
        let write = format!("cat > $RAFTQ_JOBS_FILE <<'END'\n{specs}END");
        let parent = session.wait_status(session.submit(&json!({"queue": queue, "shell": write})), "success");
        assert_eq!(result(&parent)["jobs"].as_array().map(Vec::len), Some(3), "{queue}: {parent}");
    });
}

#[test]
fn child_jobs_run_in_parent_directory() {
    everywhere(|session, queue| {
        let directory = session.cluster.directory().canonicalize().expect("the directory exists");
        let line = r#"echo '{"queue": "QUEUE", "name": "part", "shell": "printf \\\"$PWD\\\" > $RAFTQ_RESULT_FILE"}' > $RAFTQ_JOBS_FILE"#;
        let id = session.submit(&json!({"queue": queue, "shell": line.replace("QUEUE", queue), "cwd": directory}));
        let parent = session.wait_status(id, "success");
        let child = result(&parent)["jobs"][0][1].as_u64().unwrap_or_else(|| panic!("no child: {parent}"));
        assert_eq!(result(&session.wait_status(child, "success")), &json!(directory), "{queue}");
    });
}
