//! `raftq cluster recover` with real processes.

use std::fs;

use serde_json::{Value, json};

use crate::harness::{Call, Cluster, Process, SETTLE, Session, eventually, raftq};

#[test]
fn recover_after_restart_keeps_jobs_and_stops_returning_members() {
    let cluster = Cluster::start();
    let (code, stderr) = Process::stderr(&cluster, &["cluster", "recover", "--yes"]);
    assert_eq!(code, Some(1), "{stderr}");
    assert!(stderr.contains("cannot recover"), "{stderr}");

    let session = Session::new(&cluster, "q");
    let jobs = session.submit_each(&vec![session.task(1); 3]);
    let survivor = cluster.node(1);
    cluster.client_of(survivor).get("/v1/stats").ok();
    let old = cluster.status(survivor)["cluster"].clone();
    // Without a leader, the restarted node has the jobs only in its log.
    cluster.kill_all();
    survivor.start_with(&[]);
    assert_eq!(cluster.status(survivor)["cluster"], old);

    let (code, stderr) = Process::stderr(&cluster, &["cluster", "recover"]);
    assert_eq!(code, Some(2), "{stderr}");
    assert!(stderr.contains("nodes 2 and 3"), "{stderr}");
    assert!(stderr.contains("--yes"), "{stderr}");
    let (code, printed) = Process::output(&cluster, &["--json", "cluster", "recover", "--yes"]);
    assert_eq!(code, Some(0), "{printed}");
    let recovered: Value = serde_json::from_str(&printed).unwrap();
    assert_ne!(recovered["cluster"], old);
    let index = cluster.client_of(survivor).get("/v1/drain").index.expect("every response has an index");
    assert!(index.starts_with(recovered["cluster"].as_str().unwrap()), "{index}");
    jobs.iter().for_each(|id| assert_eq!(session.status(*id), "queued"));

    let returning = [cluster.node(2), cluster.node(3)];
    returning.iter().for_each(|node| node.start_with(&[]));
    for node in returning {
        assert_eq!(node.wait_exit(SETTLE).code(), Some(2), "{}", node.log());
        assert!(node.log().contains("node 1 replaced this node's cluster"), "{}", node.log());
    }

    let node = cluster.node(2);
    fs::rename(node.data_dir(), cluster.directory().join("old")).unwrap();
    node.start_with(&[]);
    eventually("node 2 listens", SETTLE, || cluster.client_of(node).once(&node.api, &Call::get("/healthz")).ok());
    let add = ["cluster", "add", "2", "--api", &node.api, "--peer", &node.peer, "--promote"];
    let (code, stderr) = Process::stderr(&cluster, &add);
    assert_eq!(code, Some(0), "{stderr}");
    cluster.settle();
    assert_eq!(session.submit(&session.task(1)), recovered["last_job"].as_u64().unwrap() + 1);
}

#[test]
fn recover_on_cut_off_node_is_refused_and_status_says_why() {
    let cluster = Cluster::builder().wired().start();
    let alone = cluster.followers()[0];
    let others = || cluster.nodes.iter().filter(|node| node.id != alone.id);
    let socket = format!("unix:{}", alone.data_dir().join("admin.sock").display());
    let await_status = |diagnosis: &str, section: &str| {
        eventually(diagnosis, SETTLE, || {
            let notes = raftq(&cluster, &["--server", &socket, "cluster", "status"]).stderr;
            (notes.contains(diagnosis) && notes.contains(section)).then_some(())
        });
    };

    others().for_each(|node| cluster.wires.cut(alone.id, node.id));
    await_status("is cut off from the leader", "One machine is down");
    let refused = raftq(&cluster, &["--server", &socket, "cluster", "recover", "--yes"]);
    assert_eq!(refused.code, 1, "{refused:?}");
    assert!(refused.stderr.contains("this node is cut off"), "{refused:?}");

    others().for_each(|node| node.kill());
    await_status("reaches no majority", "Two of three are down");
}

/// Kills every node except `survivor`, and recovers the cluster there.
fn recover_on(cluster: &Cluster, survivor: u64) -> Value {
    cluster.nodes.iter().filter(|node| node.id != survivor).for_each(|node| node.kill());
    let (code, printed) = Process::output(cluster, &["--json", "cluster", "recover", "--yes"]);
    assert_eq!(code, Some(0), "{printed}");
    serde_json::from_str(&printed).expect("the text is JSON")
}

#[test]
fn recover_with_live_worker_runs_each_job_once() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "remote");
    let starts = cluster.directory().join("starts");
    let go = cluster.directory().join("go");
    let line =
        format!("echo started >> {}; until test -e {}; do sleep 0.05; done; echo done", starts.display(), go.display());
    let jobs =
        [true, false].map(|rerun| session.submit(&json!({"queue": "remote", "shell": line, "rerun_on_loss": rerun})));

    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "4"]);
    let start_count = || fs::read_to_string(&starts).unwrap_or_default().lines().count();
    eventually("both jobs run", SETTLE, || (start_count() == 2).then_some(()));

    let other = Session::new(&cluster, "scripted");
    other.submit_each(&vec![other.task(1); 2]);
    let old_grant = other.take();
    let survivor = cluster.followers()[0];
    // The read waits until the survivor knows the leases.
    cluster.client_of(survivor).get("/v1/stats").ok();

    let recovered = recover_on(&cluster, survivor.id);
    assert_eq!(recovered["leases_ended"], 0);
    assert_eq!(Process::stderr(&cluster, &["resume", "--all"]).0, Some(0));
    // The worker has free slots, so it would have taken a requeued job before this one.
    session.wait_status(session.submit(&json!({"queue": "remote", "shell": "true"})), "success");
    jobs.iter().for_each(|id| assert_eq!(session.status(*id), "running"));
    let new = other.take();
    assert_ne!(new.job, old_grant.job, "{new:?}");
    assert!(new.lease > old_grant.lease + 1_000_000_000, "{new:?}");
    other.succeed(&old_grant, json!(null));

    fs::write(go, "").unwrap();
    for id in jobs {
        let job = session.wait_status(id, "success");
        assert_eq!(job["ops"][0]["attempts"], 1, "{job}");
        assert_eq!(Process::output(&cluster, &["logs", &id.to_string()]).1, "done\n");
    }
    assert_eq!(start_count(), 2);
}

#[test]
fn recover_on_leader_with_long_pool_timeout_does_not_overlap_pool_commands() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "default");
    eventually("the pool has its settings", SETTLE, || (session.get("/v1/pool").ok()["size"] == 2).then_some(()));
    session.put("/v1/policy", &json!({"pool_timeout_ms": 20_000})).ok();
    let [lock, log, go] = ["lock", "log", "go"].map(|name| cluster.directory().join(name).display().to_string());
    let run = format!("echo started >> {log}; until test -e {go}; do sleep 0.05; done");
    let id = session.submit(
        &json!({"shell": format!("flock -n -E 9 {lock} sh -c '{run}'; test $? != 9 || echo overlap >> {log}")}),
    );
    let logged = || fs::read_to_string(&log).unwrap_or_default();
    eventually("the job runs", SETTLE, || (!logged().is_empty()).then_some(()));

    recover_on(&cluster, cluster.leader().id);
    assert_eq!(Process::stderr(&cluster, &["resume", "--all"]).0, Some(0));
    session.wait_status(session.submit(&json!({"shell": "true"})), "success");
    fs::write(go, "").unwrap();
    eventually("the job succeeds", SETTLE * 2, || (session.status(id) == "success").then_some(()));
    assert!(!logged().contains("overlap"), "{}", logged());
}

#[test]
fn superseded_members_stay_fenced_until_overridden() {
    let cluster = Cluster::start();
    let old = cluster.status(cluster.node(1))["cluster"].clone();
    recover_on(&cluster, 1);
    let former = [cluster.node(2), cluster.node(3)];
    for node in former {
        node.start();
        assert_eq!(node.wait_exit(SETTLE).code(), Some(2), "{}", node.log());
    }

    cluster.node(1).kill();
    former.iter().for_each(|node| node.start());
    for node in former {
        assert_eq!(node.wait_exit(SETTLE).code(), Some(2), "{}", node.log());
        let log = node.log();
        let marker = node.data_dir().join("superseded");
        let last = log.lines().last().expect("it says why");
        assert!(last.contains(&format!("delete {}", marker.display())), "{last}");
        fs::remove_file(marker).expect("the marker exists");
    }

    former.iter().for_each(|node| node.start());
    cluster.settle();
    assert_eq!(cluster.status(former[0])["cluster"], old);
    let session = Session::new(&cluster, "q");
    assert_eq!(session.submit(&session.task(1)), 1);

    // The override lasts only until they meet the survivor again.
    cluster.node(1).start();
    for node in former {
        assert_eq!(node.wait_exit(SETTLE).code(), Some(2), "{}", node.log());
    }

    // Without its stores, a node is new, and the marker no longer applies.
    let node = former[0];
    ["log", "state"].iter().for_each(|store| fs::remove_dir_all(node.data_dir().join(store)).unwrap());
    node.start_with(&[]);
    eventually("node 2 listens", SETTLE, || cluster.client_of(node).once(&node.api, &Call::get("/healthz")).ok());
    assert!(!node.data_dir().join("superseded").exists());
}
