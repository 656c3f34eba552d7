//! Tests with incorrect wall clocks, on one node or on all nodes.

use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Cluster, Process, Session, eventually, jobs::scheduled_times};

const SOON: Duration = Duration::from_secs(30);
const HOUR_MS: i64 = 3_600_000;

/// Restarts all nodes with a wall clock offset of `off_ms`.
fn set_clocks(cluster: &Cluster, off_ms: i64) {
    cluster.kill_all();
    cluster.nodes.iter().for_each(|node| node.set_wall_clock_offset(off_ms));
    cluster.heal();
}

/// Waits for `more` additional scheduled runs, and returns the scheduled time of the latest run.
fn last_slot(session: &Session, more: u64) -> u64 {
    let submitted = || session.get("/v1/schedules/tick").ok()["submitted"].as_u64().expect("a count");
    let before = submitted();
    eventually("slots are taken", SOON, || (submitted() >= before + more).then_some(()));
    session.get("/v1/schedules/tick").ok()["last"]["slot_at"].as_u64().expect("a time")
}

#[test]
fn schedule_after_clocks_were_a_day_ahead_continues() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    session.put("/v1/schedules/tick", &json!({"every_ms": 1_000, "spec": session.task(1)})).ok();
    let right = last_slot(&session, 2);

    set_clocks(&cluster, 24 * HOUR_MS);
    let ahead = last_slot(&session, 2);
    assert!(ahead > right + 23 * HOUR_MS.unsigned_abs(), "the clocks are not ahead: {right}, {ahead}");

    set_clocks(&cluster, 0);
    let right_again = last_slot(&session, 2);
    assert!(right < right_again, "{right}, {right_again}");
    assert!(right_again < right + HOUR_MS.unsigned_abs(), "{right}, {right_again}");
}

#[test]
fn schedule_after_clock_correction_repeats_no_run() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");

    set_clocks(&cluster, 12_000);
    session.put("/v1/schedules/tick", &json!({"every_ms": 1_000, "spec": session.task(1)})).ok();
    let ahead = last_slot(&session, 3);

    set_clocks(&cluster, 0);
    assert!(last_slot(&session, 1) < ahead, "it goes on before the clocks have caught up");
    eventually("the clocks have caught up", SOON * 2, || (last_slot(&session, 1) > ahead + 1_000).then_some(()));

    let mut slots = scheduled_times(&session, "tick");
    let taken = slots.len();
    slots.sort();
    slots.dedup();
    assert_eq!(slots.len(), taken, "a slot was taken twice: {slots:?}");
}

#[test]
fn timed_job_with_leader_clock_ahead_starts_by_agreed_time() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");

    let skewed = cluster.followers()[0];
    skewed.kill();
    skewed.set_wall_clock_offset(HOUR_MS);
    skewed.start();
    cluster.wait_ready(skewed);
    eventually("the one with the wrong clock leads", SOON, || {
        session.post("/v1/cluster/transfer", &json!({"to": skewed.id, "now": true}));
        (cluster.leader().id == skewed.id).then_some(())
    });

    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970");
    let in_half_an_hour = u64::try_from(now.as_millis()).unwrap() + 30 * 60_000;
    let at = |at_ms: u64| session.submit(&json!({"queue": session.queue, "run_at_ms": at_ms, "sleep": 0}));
    let later = at(in_half_an_hour);
    let at_once = at(0);
    assert_ne!(session.status(at_once), "delayed");
    // The tick that ends this delay would also release the timed job.
    let barrier = session.submit(&session.task_with(1, json!({"delay_ms": 1})));
    session.wait_status(barrier, "queued");
    assert_eq!(session.status(later), "delayed");

    let problem = format!("the wall clock of node {} is 3", skewed.id);
    eventually("the status names the clock", SOON, || {
        Process::output(&cluster, &["cluster", "status"]).1.contains(&problem).then_some(())
    });
    let health = session.get("/v1/health").ok();
    let clocks = health["problems"].as_array().unwrap().iter().find(|problem| problem["code"] == "clocks");
    assert_eq!(clocks.map(|problem| &problem["level"]), Some(&json!("warning")), "{health}");

    let due = at(u64::try_from(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap() + 500);
    session.wait_status(due, "queued");
    assert_eq!(session.status(later), "delayed");
}

#[test]
fn add_schedule_with_cron_expression_preserves_and_validates_it() {
    let cluster = Cluster::of_one();
    let add = ["schedule", "add", "s", "--replace", "--sleep", "1", "--cron"];

    for (cron, zone) in [("30 4 */2 * mon", "UTC"), ("@midnight", "Europe/Berlin"), ("0 0,12 30 4 *", "Africa/Cairo")] {
        let (code, shown) = Process::output(&cluster, &[&add[..], &[cron, "--time-zone", zone, "--json"]].concat());
        let shown: Value = serde_json::from_str(&shown).unwrap_or_else(|error| panic!("{error}: {code:?} {shown}"));
        assert_eq!(shown["cron"], json!(cron), "{shown}");
        assert_eq!(shown["notes"], Value::Null, "{shown}");
        assert_eq!(shown["next"].as_array().map(Vec::len), Some(5), "{shown}");
    }

    for (cron, part) in
        [("0 2 * fri *", "field 4 (`fri`)"), ("@reboot", "startup scripts"), ("0 2 * * fri-mon", "field 5")]
    {
        let (code, stderr) = Process::stderr(&cluster, &[&add[..], &[cron]].concat());
        assert_eq!(code, Some(2), "{cron}: {stderr}");
        assert!(stderr.contains(part), "{cron}: {stderr}");
    }
}
