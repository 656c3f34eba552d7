//! Tests of streaming and storing the full output of commands.

use std::{
    fs::{self, File},
    time::Duration,
};

use nix::sys::{signal::Signal, statvfs::statvfs};
use serde_json::json;

use crate::harness::{
    Cluster, Fault, LATEST_RELEASE, Plug, Process, Session, bash, compile_library, eventually,
    output::{assert_same_text, output_directory, seq_output, stored_bytes, wait_for_output_copy},
    upgrade::{released_cluster, restart_with},
};

const SOON: Duration = Duration::from_secs(30);

#[test]
fn follow_fast_command_prints_and_stores_every_line() {
    let cluster = Cluster::start();
    let expected = seq_output(200_000);
    let (code, followed) = Process::output(&cluster, &["submit", "--follow", "--shell", "seq 200000"]);
    assert_eq!(code, Some(0));
    assert_same_text(&followed, &expected, "submit --follow");

    for node in &cluster.nodes {
        assert_same_text(&Process::output(&cluster, &["logs", "1", "--server", &node.api]).1, &expected, "logs");
    }

    for (flags, text) in [
        (&["--tail", "2"][..], "199999\n200000\n"),
        (&["--head", "2"], "1\n2\n"),
        (&["--grep", "^12345.$", "--tail", "1"], "123459\n"),
        (&["--stderr"], ""),
    ] {
        assert_eq!(Process::output(&cluster, &[&["logs", "1"], flags].concat()).1, text, "{flags:?}");
    }

    wait_for_output_copy(&cluster);
    cluster.kill_leader();
    assert_same_text(&Process::output(&cluster, &["logs", "1"]).1, &expected, "logs without the node that ran it");
}

#[test]
fn logs_with_missing_output_reports_unreachable_member() {
    let cluster = Cluster::start();
    assert_eq!(Process::output(&cluster, &["submit", "--wait", "--shell", "seq 200000"]).0, Some(0));
    let session = Session::new(&cluster, "q");
    session.submit(&session.task(1));
    session.succeed(&session.take(), json!(1));

    let holder = wait_for_output_copy(&cluster);
    let runner = cluster.leader();
    holder.kill();
    runner.kill();
    fs::remove_dir_all(output_directory(runner)).expect("it loses its own");
    runner.start();
    cluster.wait_ready(runner);
    for command in [&["logs", "1"][..], &["watch", "1"]] {
        let (code, printed) = Process::stderr(&cluster, command);
        let expected = format!("part of the output of job 1 is missing: node {} may have it", holder.id);
        assert_eq!(code, Some(1), "{command:?}: {printed}");
        assert!(printed.contains(&expected), "{command:?}: {printed}");
    }

    let (code, printed) = Process::stderr(&cluster, &["logs", "2"]);
    assert_eq!(code, Some(0), "an application job has no files: {printed}");
    assert!(!printed.contains("is missing"), "an application job has no files: {printed}");
}

#[test]
fn low_disk_space_drops_output_without_failing_commands() {
    let cluster = Cluster::with_faults();
    let session = Session::new(&cluster, "q");
    let disk = statvfs(cluster.directory()).expect("the directory is there");
    // Output is stored while 1 GiB is free, or a quarter of a small disk. Jobs are accepted down to half of that.
    let reserve = (1_u64 << 30).min(disk.blocks() * disk.fragment_size() / 4);
    let little = Fault::LowSpace(reserve / 3 * 2);
    let has_notice = || {
        let problems = session.get("/v1/health").ok()["problems"].clone();
        problems.as_array().unwrap().iter().any(|problem| problem["code"] == "output")
    };
    let expected = seq_output(200_000);
    let run = || Process::output(&cluster, &["submit", "--wait", "--shell", "seq 200000; sleep 1"]).0;

    cluster.nodes.iter().for_each(|node| node.fail(little));
    assert_eq!(run(), Some(0));
    let log = session.get("/v1/jobs/1/log").ok().to_string();
    assert!(log.contains("cannot store part of the output: the disk has less than"), "{log}");
    assert!(!output_directory(cluster.leader()).exists(), "it was kept");
    eventually("health tells it", SOON, || has_notice().then_some(()));

    cluster.nodes.iter().for_each(|node| node.clear_fault(little));
    assert_eq!(run(), Some(0));
    assert_same_text(&Process::output(&cluster, &["logs", "2"]).1, &expected, "logs once there is room");
    eventually("all is well again", SOON, || (!has_notice()).then_some(()));
}

/// The first attempt is released and therefore not counted, so the next attempt has the same number.
#[test]
fn watch_attempts_with_same_number_prints_them_in_order() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "remote");
    let worker = Process::start(&cluster, "worker", &["worker", "-q", "remote", "--slots", "1"]);
    let line = "if mkdir begun; then seq 20000; sleep 1000; else seq 30000 90000; fi";
    let spec = json!({ "queue": "remote", "shell": line, "cwd": cluster.directory(), "lease_ms": 60_000 });
    let id = session.submit(&spec).to_string();
    let watch = Process::start(&cluster, "watch", &["watch", &id]);
    let log = |name: &str| fs::read_to_string(cluster.directory().join(format!("{name}.log"))).unwrap();
    eventually("the first attempt is printed", SOON, || log("watch").contains("\n1000\n").then_some(()));
    worker.interrupt();
    eventually("the worker has heard", SOON, || log("worker").contains("again to kill them").then_some(()));
    assert_eq!(worker.end_with(Signal::SIGINT, SOON), Some(0), "{}", log("worker"));

    let next = Process::output(&cluster, &["worker", "-q", "remote", "--slots", "1", "--exit-when-idle"]);
    assert_eq!(next.0, Some(0));
    assert_eq!(watch.ended(SOON), Some(0));
    assert_eq!(session.job(1)["attempts"], 1, "it was interrupted, and that does not count");
    let second: String = (30_000..=90_000).map(|number| format!("{number}\n")).collect();
    // The log also contains notes between the output lines.
    let is_output = |line: &&str| line.bytes().all(|byte| byte.is_ascii_digit());
    let printed: String = log("watch").lines().filter(is_output).map(|line| format!("{line}\n")).collect();
    assert_same_text(&printed, &(seq_output(20_000) + &second), "watch");
    assert_same_text(&Process::output(&cluster, &["logs", &id]).1, &second, "logs");
}

#[test]
fn watch_during_backoff_prints_retry_time() {
    let cluster = Cluster::of_one();
    let spec = json!({ "shell": "echo tried; exit 1", "retries": 1, "backoff": { "base_ms": 3_600_000, "cap_ms": 3_600_000 } });
    let id = Session::new(&cluster, "default").submit(&spec).to_string();
    let _watch = Process::start(&cluster, "watch", &["watch", &id]);
    let printed = || fs::read_to_string(cluster.directory().join("watch.log")).unwrap();
    let expected = format!("job {id} is retrying at ");
    eventually("it says so", SOON, || (printed().contains("tried\n") && printed().contains(&expected)).then_some(()));
}

#[test]
fn worker_output_during_failover_is_complete() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "remote");
    let _worker = Process::start(&cluster, "worker", &["worker", "-q", "remote", "--slots", "1"]);
    let line = "for part in $(seq 0 19); do seq $((part * 5000 + 1)) $((part * 5000 + 5000)); sleep 0.2; done";
    let id = session.submit(&json!({ "queue": "remote", "shell": line })).to_string();
    let expected = seq_output(100_000);

    let followed = std::thread::scope(|scope| {
        let following = scope.spawn(|| Process::output(&cluster, &["watch", &id]));
        eventually("it has begun", SOON, || (session.job(1)["status"] == "running").then_some(()));
        let old = cluster.kill_leader();
        cluster.node(old).start();
        following.join().expect("no panic")
    });

    assert_eq!(followed.0, Some(0));
    assert_same_text(&followed.1, &expected, "watch");
    assert_same_text(&Process::output(&cluster, &["logs", &id]).1, &expected, "logs");
}

#[test]
fn output_that_fits_in_job_record_creates_no_file() {
    let cluster = Cluster::of_one();
    for line in ["seq 100; seq 100 >&2", "seq 5000"] {
        assert_eq!(Process::output(&cluster, &["submit", "--wait", "--shell", line]).0, Some(0));
    }
    let output = cluster.nodes[0].data_dir().join("output/0");
    // Files are written in the order in which the jobs finish.
    eventually("the long one has a file", SOON, || output.join("2").exists().then_some(()));
    assert!(!output.join("1").exists(), "the short one has one too");
}

/// The new cluster reuses the job IDs of the old cluster.
#[test]
fn new_cluster_in_old_directory_shows_no_old_output() {
    let cluster = Cluster::of_one();
    let node = &cluster.nodes[0];
    let follow = |line: &str| Process::output(&cluster, &["submit", "--follow", "--shell", line]).1;
    assert_same_text(&follow("seq 20000"), &seq_output(20_000), "the old cluster");

    node.kill();
    for part in ["log", "state", "snapshot"] {
        fs::remove_dir_all(node.data_dir().join(part)).expect("it was there");
    }
    node.start();
    cluster.settle();

    let expected: String = (30_000..=90_000).map(|number| format!("{number}\n")).collect();
    assert_same_text(&follow("seq 30000 90000"), &expected, "submit --follow");
    assert_same_text(&Process::output(&cluster, &["logs", "1"]).1, &expected, "logs");
}

/// The worker is first partitioned from the node, and later the node is down.
#[test]
fn partitioned_worker_buffers_output() {
    const WORKER: u64 = 99;
    let cluster = Cluster::builder().nodes(1).configure();
    let node = &cluster.nodes[0];
    // Advertise the proxy's address to clients and workers.
    let proxy = cluster.wires.start_proxy(node.id, &node.api);
    let text = fs::read_to_string(node.config_path()).unwrap();
    let (own, members) = text.split_once("[[member]]").expect("it is a founder");
    let text = format!("{own}advertise_api = \"{proxy}\"\n\n[[member]]{}", members.replace(&node.api, &proxy));
    fs::write(node.config_path(), text).unwrap();

    cluster.start_all();
    cluster.settle();
    let plug = Plug::new(WORKER, cluster.directory());
    let variables = [("LD_PRELOAD", &*plug.library), ("WIRE_SOURCE", &*plug.source)];
    let arguments = ["--server", &proxy, "worker", "-q", "remote", "--slots", "1"];
    let _worker = Process::start_with(&cluster, "worker", &variables, &arguments);

    let session = Session::new(&cluster, "remote");
    let line = "for n in $(seq 0 29); do seq $((n * 10000 + 1)) $((n * 10000 + 10000)); touch part$n; sleep 0.2; done";
    let spec = json!({ "queue": "remote", "shell": line, "cwd": cluster.directory(), "lease_ms": 60_000 });
    let id = session.submit(&spec);
    let wait_for_part = |part: &str| {
        let file = cluster.directory().join(part);
        eventually(&format!("the command writes {part}"), SOON, || file.exists().then_some(()));
    };

    wait_for_part("part2");
    cluster.wires.cut(WORKER, node.id);
    wait_for_part("part10");
    cluster.wires.heal();
    wait_for_part("part15");
    node.kill();
    wait_for_part("part23");
    node.start();
    cluster.wait_ready(node);

    session.wait_status(id, "success");
    let (_, text) = Process::output(&cluster, &["logs", &id.to_string()]);
    assert_same_text(&text, &seq_output(300_000), "logs");
}

/// Startup time must not depend on the amount of stored output. The test blocks the scan of the output directory
/// forever, and the node must still become ready.
#[test]
fn start_with_blocked_output_scan_becomes_ready() {
    let cluster = Cluster::of_one();
    let node = cluster.node(1);
    let library = compile_library("block_output_scan", include_str!("block_output_scan.c"), cluster.directory());
    let blocked = cluster.directory().join("scan-blocked");
    assert_eq!(Process::output(&cluster, &["submit", "--wait", "--shell", "seq 200000"]).0, Some(0));
    eventually("the output is stored", SOON, || (stored_bytes(node, 1) > 0).then_some(()));
    node.kill();

    node.set_shell_prelude(&format!(
        "export LD_PRELOAD='{}' SCAN_DIRECTORY='{}' SCAN_BLOCKED='{}'",
        library.display(),
        node.data_dir().join("output").display(),
        blocked.display()
    ));
    node.start();
    eventually("the scan is blocked", SOON, || blocked.exists().then_some(()));
    cluster.wait_ready(node);
    let session = Session::new(&cluster, "q");
    assert_eq!(session.status(session.submit(&session.task(1))), "queued");
}

#[test]
fn logs_with_filters_prints_selected_part() {
    let cluster = Cluster::of_one();
    let fails_once = "seq 5000; echo try $RAFTQ_ATTEMPT >&2; [ $RAFTQ_ATTEMPT = 2 ]";
    let spec = json!({ "retries": 1, "backoff": { "base_ms": 1 }, "ops": [{ "shell": fails_once }, { "shell": "echo last" }] });
    let id = Session::new(&cluster, "default").submit(&spec).to_string();
    assert_eq!(Process::output(&cluster, &["wait", &id]).0, Some(0));

    for follow in [&[][..], &["--follow"]] {
        for (flags, text) in [
            (&["--op", "1"][..], "last\n"),
            (&["--op", "0", "--attempt", "2", "--stderr"], "try 2\n"),
            (&["--op", "0", "--attempt", "1", "--stderr"], "try 1\n"),
            (&["--op", "0", "--attempt", "1", "--stdout", "--tail", "2"], "4999\n5000\n"),
            (
                &["--op", "0", "--attempt", "2", "--stdout", "--grep", "^4.99$"],
                "4099\n4199\n4299\n4399\n4499\n4599\n4699\n4799\n4899\n4999\n",
            ),
            (&["--op", "0", "--attempt", "2", "--stdout", "--grep", "^4.9.$", "--tail", "2"], "4998\n4999\n"),
            (&["--op", "0", "--attempt", "2", "--stdout", "--grep", "^.99$", "--tail", "1"], "999\n"),
        ] {
            let printed = Process::output(&cluster, &[&["logs", &id], flags, follow].concat()).1;
            assert_eq!(printed, text, "{flags:?} {follow:?}");
        }
    }
}

/// Copying 120 MB takes six seconds.
#[test]
fn remove_member_waits_for_output_copies_and_resumes_on_retry() {
    let cluster = Cluster::start();
    let removed = cluster.followers()[0];
    for job in [1, 2] {
        Session::new(&cluster, "q").submit(&json!({ "body": "x" }));
        let directory = removed.data_dir().join(format!("output/0/{job}"));
        fs::create_dir_all(&directory).unwrap();
        File::create(directory.join("1.stdout.0")).and_then(|file| file.set_len(60_000_000)).unwrap();
    }

    let remove = ["cluster", "remove", &removed.id.to_string()];
    let (code, printed) = Process::stderr(&cluster, &[&["--timeout", "3s"][..], &remove].concat());
    assert_eq!(code, Some(6), "{printed}");
    assert!(printed.contains("until it has copied"), "{printed}");
    assert!(printed.contains("run the command again to continue"), "{printed}");
    assert!(removed.exited().is_none(), "{printed}");

    let (code, printed) = Process::stderr(&cluster, &remove);
    assert_eq!(code, Some(0), "{printed}");
    for job in [1, 2] {
        let others = cluster.nodes.iter().filter(|node| node.id != removed.id);
        assert_eq!(others.map(|node| stored_bytes(node, job)).max(), Some(60_000_000), "job {job}");
    }
}

/// Nodes, workers and clients of both versions can read the output that the other version stores.
#[test]
fn output_during_rolling_upgrade_is_complete() {
    let Some((cluster, released)) = released_cluster(LATEST_RELEASE) else { return };
    let _worker = Process::start_version(&released, &cluster, "old-worker", &["worker", "-q", "old", "--slots", "1"]);
    let expected = seq_output(300_000);

    let leader = cluster.leader().id;
    let followers = cluster.nodes.iter().filter(|node| node.id != leader).map(Some);
    let mut jobs = 0;
    for upgraded in [None].into_iter().chain(followers).chain([Some(cluster.node(leader))]) {
        let stage = upgraded.map_or("before".to_owned(), |node| format!("with node {} upgraded", node.id));
        if let Some(node) = upgraded {
            restart_with(&cluster, node, None);
        }

        for queue in ["default", "old"] {
            let submit = ["submit", "--follow", "--queue", queue, "--shell", "seq 300000"];
            let (code, followed) = Process::output(&cluster, &submit);
            assert_eq!(code, Some(0), "{stage}: {queue}");
            assert_same_text(&followed, &expected, &format!("{stage}: submit --follow in {queue}"));
            jobs += 1;
        }

        for node in &cluster.nodes {
            for id in [1, 2, jobs - 1, jobs] {
                let (_, text) = Process::output(&cluster, &["logs", &id.to_string(), "--server", &node.api]);
                assert_same_text(&text, &expected, &format!("{stage}: logs {id} at node {}", node.id));
            }
        }

        let old_client = Process::start_version(&released, &cluster, "old-client", &["logs", &jobs.to_string()]);
        assert_eq!(old_client.ended(SOON), Some(0), "{stage}");
        let text = fs::read_to_string(cluster.directory().join("old-client.log")).unwrap();
        assert_same_text(&text, &expected, &format!("{stage}: logs of the released version"));
    }
}

#[test]
fn logs_of_interrupted_attempt_are_shown_until_next_attempt() {
    let cluster = Cluster::of_one();
    let line = "raftq submit -q far --shell 'seq 50000; touch written; sleep 600' >&2; raftq worker -q far & \
                until test -e written; do sleep 0.1; done; kill $!; wait; raftq logs 1";
    assert_same_text(&bash(&cluster, line).stdout, &seq_output(50_000), "logs");
    let several = bash(
        &cluster,
        "raftq submit --wait true >&2; raftq submit --wait echo 3 >&2; raftq delete 2 >&2; raftq logs 2-3",
    );
    assert_eq!(several.code, 1, "a job that is gone keeps no other back");
    assert_eq!(several.stdout, "3\n", "a job that is gone keeps no other back");
}

#[test]
fn short_output_of_long_job_survives_worker_crash() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "far");
    let worker = Process::start(&cluster, "worker", &["worker", "-q", "far", "--lease", "4s"]);
    let id = session.submit(&json!({ "queue": "far", "shell": "seq 100; sleep 600", "rerun_on_loss": false }));
    let stored_files = || fs::read_dir(output_directory(cluster.node(1))).into_iter().flatten().flatten();
    let is_stored = || stored_files().any(|file| file.metadata().is_ok_and(|found| found.len() > 0));
    eventually("a node has it", SOON, || is_stored().then_some(()));

    worker.end_with(Signal::SIGKILL, SOON);
    eventually("the job is lost", SOON, || (session.status(id) == "buried").then_some(()));

    assert_same_text(&Process::output(&cluster, &["logs", "1"]).1, &seq_output(100), "logs");
}

#[test]
fn worker_that_loses_output_is_counted() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "far");
    let scratch = cluster.directory().join("scratch-of-worker");
    fs::create_dir(&scratch).unwrap();
    let _worker =
        Process::start(&cluster, "worker", &["worker", "-q", "far", "--scratch-dir", scratch.to_str().unwrap()]);

    let line = r#"for own in */; do touch "$own/output"; done; seq 100000"#;
    session.submit(&json!({ "queue": "far", "shell": line, "cwd": scratch }));

    let is_counted = || session.get("/metrics").text.contains("raftq_workers_losing_output 1\n");
    eventually("the metrics tell it", SOON, || is_counted().then_some(()));
}

#[test]
fn lines_of_running_commands_share_requests() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "far");
    let _worker = Process::start(&cluster, "worker", &["worker", "-q", "far", "--slots", "3", "--lease", "4s"]);
    let line = "seq 100; seq 50 >&2; sleep 600";
    let ids = session.submit_each(&vec![json!({ "queue": "far", "shell": line, "needs": { "cores": 0.1 } }); 3]);

    let length = (seq_output(100).len() + seq_output(50).len()) as u64;
    let are_stored = || ids.iter().all(|id| stored_bytes(cluster.node(1), *id) == length);
    eventually("the node has both streams", SOON, || are_stored().then_some(()));

    let metrics = session.get("/metrics").text;
    assert!(metrics.contains("/v1/output\"") && !metrics.contains("/output/std"), "{metrics}");
}
