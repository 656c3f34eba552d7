//! Tests of planned maintenance: restarts, a full shutdown, drains and pauses.

use serde_json::json;

use crate::harness::{
    Cluster, Process, SETTLE, Session,
    docs::{
        operations::commands,
        site::Site,
        traffic::{Traffic, once},
    },
    eventually,
};

#[test]
fn rolling_restart_and_transfer_interrupt_no_job() {
    let [pause, can_stop, restart, resume, transfer] = commands("Restart");
    let site = Site::new(Cluster::start());
    let traffic = Traffic::start(&site.cluster);

    let last = site.cluster.leader().id;
    for machine in (1..=3).filter(|machine| *machine != last).chain([last]) {
        traffic.wait_for_progress();
        let on_leader =
            |command: &str| (machine == last).then(|| site.run(machine, &command.replace("ID", &last.to_string())));
        on_leader(&pause);
        site.run(machine, &can_stop.replace("ID", &machine.to_string()));
        site.run(machine, &restart);
        on_leader(&resume);
    }
    site.wait_for_catch_up(last, "raftq cluster status");

    traffic.wait_for_progress();
    let before = site.cluster.leader().id;
    site.run(1, &transfer);
    assert_ne!(site.cluster.leader().id, before);

    traffic.wait_for_progress();
    traffic.finish(&site.cluster).assert_consistent(&[], once);
    site.cluster.wait_for_equal_hashes(SETTLE);
}

#[test]
fn full_shutdown_and_restart_lose_no_job() {
    let [pause, drain, backup, stop, open, resume] = commands("Shut down all machines");
    let site = Site::new(Cluster::start());
    let traffic = Traffic::start(&site.cluster);
    let is_drained = || site.cluster.client().get("/v1/drain").ok()["drained"] == true;
    traffic.wait_for_progress();

    site.run(1, &pause);
    assert!(!is_drained(), "a pause accepts new jobs");
    site.run(1, &drain);
    traffic.wait_for_rejection("drained");
    site.run(1, &backup);
    let acknowledged = traffic.acknowledged().len();
    (1..=3).for_each(|machine| drop(site.run(machine, &stop)));

    // Two machines start before the third.
    [1, 2].iter().for_each(|machine| site.start(*machine));
    site.start_worker();
    site.cluster.settle();
    site.run(1, &open);
    assert!(!is_drained(), "the drain has ended");
    site.run(1, &resume);
    traffic.wait_for_progress();
    site.start(3);
    traffic.finish(&site.cluster).assert_consistent(&["drained"], once);
    let (_, holds) = Process::output(&site.cluster, &["--json", "cluster", "verify", "before.raftq"]);
    let holds: serde_json::Value = serde_json::from_str(&holds).unwrap();
    let jobs = ["live_jobs", "ended_jobs"].map(|count| holds[count].as_u64().unwrap());
    assert_eq!(jobs.iter().sum::<u64>(), acknowledged as u64, "{holds}");
}

#[test]
fn drain_and_pause_match_documented_table() {
    let [drain, open, pause_one, pause_all, resume_one, resume_all, quiesce, deactivate, activate] =
        commands("Drain and pause");
    let site = Site::new(Cluster::of_one());
    let etl = Session::new(&site.cluster, "etl");
    let traffic = Traffic::of_runnable_jobs(&site.cluster);
    let active = |queue: &str| etl.client.list(&format!("queue={queue}&status=running,reserved&fields=id")).len();
    let ended = |queue: &str| etl.client.list(&format!("queue={queue}&status=success&fields=id")).len();
    traffic.wait_for_progress();

    site.run(1, &drain);
    assert_eq!(etl.get("/v1/stats").ok()["live_jobs"], 0);
    traffic.wait_for_rejection("drained");
    site.run(1, &open);
    traffic.wait_for_progress();

    etl.submit(&etl.task(1));
    site.run(1, &pause_one);
    assert!(etl.claim().is_none(), "a paused queue hands out a job");
    traffic.wait_for_progress();
    site.run(1, &pause_all);
    let before = ended("remote") + ended("default");
    traffic.wait_for_progress();
    assert_eq!(active("remote") + active("default"), 0);
    assert_eq!(ended("remote") + ended("default"), before);
    site.run(1, &resume_one);
    site.run(1, &resume_all);
    etl.succeed(&etl.take(), json!(null));

    site.run(1, &quiesce);
    site.run(1, &deactivate);
    eventually("what runs in the pool ends", SETTLE, || (active("default") == 0).then_some(()));
    let pool = ended("default");
    let remote = ended("remote");
    eventually("remote workers go on", SETTLE, || (ended("remote") > remote).then_some(()));
    assert_eq!(ended("default"), pool, "the pool goes on");
    site.run(1, &activate);
    traffic.finish(&site.cluster).assert_consistent(&["drained"], once);
}

#[test]
fn monitoring_commands_succeed() {
    let [status, members, why, workers, _stuck_worker, _blocked_schedule, _again, failed] = commands("What to watch");
    let [health, _remedy] = commands("Health problems");
    let [_exit_code, by_queue, by_name] = commands("Failing queues");
    let [table, json, verify] = commands("The cluster at a glance");

    let site = Site::without_worker(Cluster::of_one());
    let session = Session::new(&site.cluster, "q");
    let why = why.replace("ID", &session.submit(&session.task(1)).to_string());

    for typed in [&status, &health, &members, &why, &workers, &failed, &by_queue, &by_name, &table, &json, &verify] {
        site.run(1, typed);
    }
}
