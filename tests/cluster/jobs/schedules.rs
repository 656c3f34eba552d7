//! Tests of schedules on real nodes. Each scheduled run submits exactly one job, regardless of which node is the
//! leader.

use std::time::Duration;

use serde_json::{Value, json};
use ureq::http::Method;

use crate::harness::{Call, Cluster, Process, Session, bash, bash_ok, eventually, jobs::scheduled_times};

const SOON: Duration = Duration::from_secs(30);
const EVERY_MS: u64 = 1_000;
const HOUR_MS: u64 = 3_600_000;

#[test]
fn schedule_submits_each_run_once_across_failovers() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let definition = json!({"every_ms": EVERY_MS, "spec": session.task(1)});
    let created = session.put("/v1/schedules/tick", &definition).ok();
    let submitted = || session.get("/v1/schedules/tick").ok()["submitted"].as_u64().unwrap();

    for round in 1..=3 {
        let before = submitted();
        eventually("slots are taken", SOON, || (submitted() >= before + 2).then_some(()));
        cluster.kill_leader();
        eventually(&format!("a slot is taken after kill {round}"), SOON, || (submitted() > before + 2).then_some(()));
        cluster.heal();
    }

    let paused = session.post("/v1/schedules/tick/pause", &json!({})).ok();
    let taken = paused["submitted"].as_u64().unwrap();
    let slots = scheduled_times(&session, "tick");
    assert_eq!(slots.len() as u64, taken, "as many jobs as slots: {slots:?}");
    assert!(slots.is_sorted(), "each slot once: {slots:?}");
    assert!(slots.windows(2).all(|pair| pair[0] != pair[1]), "each slot once: {slots:?}");
    let last = &paused["last"];
    let passed = (last["slot_at"].as_u64().unwrap() - created["defined_at"].as_u64().unwrap()) / EVERY_MS;
    assert!(taken <= passed, "{taken} jobs for {passed} slots");

    // The schedule's state survives a restart of all nodes.
    cluster.kill_all();
    cluster.heal();
    let without_seen = |mut schedule: Value| (schedule["recent_jobs"].take(), schedule);
    let (seen, restarted) = without_seen(session.get("/v1/schedules/tick").ok());
    // Each node reports only the recent jobs that it observed, and the current leader may have been down for some of
    // them.
    assert_eq!(seen.as_array().and_then(|jobs| jobs.last()), Some(&paused["last_job"]));
    assert_eq!(restarted, without_seen(paused.clone()).1);

    let resumed = session.post("/v1/schedules/tick/resume", &json!({})).ok();
    assert_eq!(resumed["last"], paused["last"]);
    eventually("it goes on", SOON, || (submitted() > taken).then_some(()));
}

#[test]
fn schedule_with_wrong_leader_clock_follows_agreed_time() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let skewed = cluster.followers()[0];
    skewed.kill();
    skewed.set_wall_clock_offset(365 * 24 * 3_600_000);
    skewed.start();
    cluster.wait_ready(skewed);
    session.put("/v1/schedules/tick", &json!({"every_ms": EVERY_MS, "spec": session.task(1)})).ok();
    let submitted = || session.get("/v1/schedules/tick").ok()["submitted"].as_u64().unwrap();
    eventually("a slot is taken", SOON, || (submitted() > 0).then_some(()));

    eventually("the one with the wrong clock leads", SOON, || {
        session.post("/v1/cluster/transfer", &json!({"to": skewed.id, "now": true}));
        (cluster.leader().id == skewed.id).then_some(())
    });
    let submitted_before = submitted();
    eventually("it takes slots", SOON, || (submitted() > submitted_before + 1).then_some(()));
    skewed.kill();
    let submitted_before = submitted();
    eventually("its successor takes slots", SOON, || (submitted() > submitted_before).then_some(()));
    assert!(scheduled_times(&session, "tick").is_sorted(), "none of them is a year ahead");
    let next = session.get("/v1/schedules/tick").ok()["next_at"].as_u64().unwrap();
    let last = session.get("/v1/schedules/tick").ok()["last"]["slot_at"].as_u64().unwrap();
    assert!(next <= last + 60_000, "the schedule goes on a year later");
}

#[test]
fn schedule_commands_manage_full_lifecycle() {
    let cluster = Cluster::start();
    let raftq = |line: &str| Process::output(&cluster, &line.split(' ').collect::<Vec<_>>());

    let (code, shown) = raftq("schedule add poll --every 1s --json -- true");
    assert_eq!(code, Some(0), "{shown}");
    let shown: Value = serde_json::from_str(&shown).unwrap();
    assert_eq!(shown["every_ms"], 1000);
    assert_eq!(shown["spec"]["ops"][0]["argv"], json!(["true"]));

    assert_eq!(raftq("schedule add poll --every 1s -- true").0, Some(1), "the name is taken");
    assert_eq!(raftq("schedule add poll --every 1s --replace -- true").0, Some(0));
    assert_eq!(raftq("schedule add bad --cron @never -- true").0, Some(2));

    eventually("a slot is taken", SOON, || raftq("schedule list").1.contains("submitted (job ").then_some(()));
    let events =
        |server: &str| raftq(&format!("events --server {server} --from 0.0 --kind schedule_slot --count 2 --json")).1;
    let event_lists: Vec<String> = cluster.servers().iter().map(|server| events(server)).collect();
    assert!(event_lists.iter().all(|events| *events == event_lists[0]), "the nodes disagree: {event_lists:?}");
    let first: Value = serde_json::from_str(event_lists[0].lines().next().expect("two lines")).unwrap();
    let data = &first["data"];
    let slot = &data["slot"];
    assert_eq!(data["schedule"], "poll", "{first}");
    // A stalled leader can miss the first slot.
    assert_eq!(slot["outcome"], if slot["job"].is_u64() { "submitted" } else { "missed" }, "{first}");
    assert!(slot["slot_at"].is_u64(), "{first}");

    let (code, id) = raftq("schedule run poll");
    assert_eq!(code, Some(0));
    assert_eq!(raftq(&format!("wait {}", id.trim())).0, Some(0));

    assert!(raftq("schedule pause poll").1.contains("paused\ttrue"));
    assert!(raftq("schedule resume poll").1.contains("paused\tfalse"));
    assert!(raftq("schedule show poll").1.contains("when\tevery 1.0s"));

    assert_eq!(raftq("schedule remove poll").0, Some(0));
    assert_eq!(raftq("schedule show poll").0, Some(1));
}

#[test]
fn claim_scheduled_job_reports_its_slot_even_after_an_edit() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "reports");

    let definition = json!({"every_ms": 1_000, "overlap": "allow", "spec": {"queue": "reports", "sleep": 0}});
    session.put("/v1/schedules/report", &definition).ok();
    eventually("the schedule has submitted a job", SOON, || (session.get("/v1/jobs/1").status == 200).then_some(()));
    session.post("/v1/schedules/report/pause", &json!({})).ok();
    let schedule = session.get("/v1/schedules/report").ok();
    let id = schedule["last"]["job"].as_u64().unwrap_or_else(|| panic!("no last job in {schedule}"));

    session.call(Call::new(Method::PATCH, &format!("/v1/jobs/{id}")).json(&json!({"name": "edited"}))).ok();
    let claimed = session.post("/v1/claim", &json!({"worker": {"id": "tester"}, "ids": [id]})).ok();
    assert_eq!(claimed["jobs"][0]["job"]["scheduled_at"], schedule["last"]["slot_at"]);
    assert_eq!(claimed["jobs"][0]["schedule"], "report");
}

#[test]
fn run_that_is_due_during_a_drain_counts_as_missed() {
    let cluster = cluster_with_test_clock();
    let session = Session::new(&cluster, "q");
    for missed in ["once", "skip"] {
        let definition = json!({"every_ms": HOUR_MS, "missed": missed, "spec": session.task(1)});
        session.put(&format!("/v1/schedules/{missed}"), &definition).ok();
    }
    let advance = |ms: u64| session.post("/v1/test/clock", &json!({ "advance_ms": ms })).ok();
    let outcome = |name: &str| session.get(&format!("/v1/schedules/{name}")).ok()["last"]["outcome"].clone();

    session.put("/v1/drain", &json!({"drained": true})).ok();
    advance(HOUR_MS * 5 / 2);
    assert_eq!([outcome("once"), outcome("skip")], [Value::Null, Value::Null]);

    session.put("/v1/drain", &json!({"drained": false})).ok();
    advance(1);
    assert_eq!([outcome("once"), outcome("skip")], ["submitted", "missed"]);
    assert_eq!(scheduled_times(&session, "once").len(), 1);
    let missed =
        |name: &str| session.get(&format!("/v1/schedules/{name}")).ok()["skipped_runs"].as_array().map(Vec::len);
    assert_eq!([missed("once"), missed("skip")], [Some(1), Some(2)]);
}

#[test]
fn change_overdue_schedule_records_the_runs_that_it_discards() {
    let cluster = cluster_with_test_clock();
    let session = Session::new(&cluster, "q");
    let every = |ms: u64| json!({"every_ms": ms, "spec": session.task(1)});
    let names = ["paused", "retimed", "unchanged"];
    for name in names {
        session.put(&format!("/v1/schedules/{name}"), &every(HOUR_MS)).ok();
    }
    session.put("/v1/drain", &json!({"drained": true})).ok();
    session.post("/v1/test/clock", &json!({ "advance_ms": HOUR_MS * 5 / 2 })).ok();

    session.post("/v1/schedules/paused/pause", &json!({})).ok();
    session.put("/v1/schedules/retimed", &every(2 * HOUR_MS)).ok();
    session.put("/v1/schedules/unchanged", &every(HOUR_MS)).ok();

    let missed =
        |name: &str| session.get(&format!("/v1/schedules/{name}")).ok()["skipped_runs"].as_array().map(Vec::len);
    assert_eq!(names.map(missed), [Some(2), Some(2), None]);
}

#[test]
fn runs_missed_in_an_outage_are_shown_and_notified_once_until_backfilled() {
    let cluster = cluster_with_test_clock();
    let session = Session::new(&cluster, "q");
    let hook = r#"--on-failure-run 'echo "$RAFTQ_FAILED_REASON"'"#;
    bash_ok(&cluster, &format!("raftq schedule create nightly --every 24h {hook} -- true"));
    let warns = || session.get("/v1/health").ok().to_string().contains("schedule_missed");

    session.post("/v1/test/clock", &json!({ "advance_ms": 8 * 24 * HOUR_MS })).ok();

    let schedule = session.get("/v1/schedules/nightly").ok();
    assert_eq!([&schedule["submitted"], &schedule["skipped"]], [1, 7]);
    assert_eq!(bash_ok(&cluster, "raftq schedule show nightly | grep -c '^run.*missed'"), "7\n");
    assert!(warns());
    eventually("the hook is submitted", SOON, || (session.get("/v1/jobs/2").status == 200).then_some(()));
    assert!(bash_ok(&cluster, "raftq wait 2 && raftq logs 2").contains("7 slots from "));

    let missed = &schedule["skipped_runs"];
    let range = json!({"from": missed[0]["slot_at"], "to": schedule["last"]["slot_at"], "missing": true});
    let runs = session.post("/v1/schedules/nightly/backfill", &range).ok()["runs"].take();
    assert_eq!([&runs[0]["id"], &runs[6]["id"], &runs[7]], [&json!(3), &json!(9), &Value::Null], "one hook: {runs}");
    assert_eq!(session.get("/v1/schedules/nightly").ok()["skipped_runs"], Value::Null);
    assert!(!warns());
}

#[test]
fn rejected_run_is_a_health_problem_until_the_next_run() {
    let cluster = cluster_with_test_clock();
    let session = Session::new(&cluster, "q");
    bash_ok(&cluster, "raftq limit set db 1 && raftq schedule create nightly --every 24h --limit db -- true");
    let warns_after_a_day = || {
        session.post("/v1/test/clock", &json!({ "advance_ms": 24 * HOUR_MS })).ok();
        session.get("/v1/health").ok().to_string().contains("nightly has missed runs, because its job was rejected")
    };

    bash_ok(&cluster, "raftq limit delete db");
    assert!(warns_after_a_day());

    bash_ok(&cluster, "raftq limit set db 1");
    assert!(!warns_after_a_day());
}

#[test]
fn backfilled_and_manual_runs_take_turns_and_a_failure_ends_a_turn() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    bash_ok(&cluster, "raftq schedule create a --cron @daily --paused -q q --kind x --args 0");
    bash_ok(&cluster, "raftq schedule create b --cron @daily --paused --overlap skip -q q --kind x --args 0");

    let backfill = |name: &str| format!("raftq schedule backfill {name} --from 2020-01-01 --to 2020-01-02");
    for script in [backfill("a"), format!("raftq schedule run b && {} && raftq schedule run b", backfill("b"))] {
        for id in bash_ok(&cluster, &script).lines() {
            let grants = session.claim_with(json!({"max": 9, "start": true}));
            assert_eq!(grants.iter().map(|grant| grant.job.to_string()).collect::<Vec<_>>(), [id]);
            session.fail(&grants[0], "error");
        }
    }
}

#[test]
fn create_schedule_outside_utc_needs_a_zone_for_an_hour_or_a_day() {
    let cluster = Cluster::of_one();
    let create = |zone: &str, flags: &str| {
        bash(&cluster, &format!("TZ={zone} raftq schedule create n --replace --paused --cron {flags} -- true"))
    };

    for cron in ["'0 9 * * *'", "'*/5 * * * MON'", "@daily"] {
        let output = create("Europe/London", cron);
        assert_eq!(output.code, 2, "{cron}");
        assert!(output.stderr.contains("`--time-zone Europe/London`"), "{}", output.stderr);
    }
    for flags in ["'*/5 * * * *'", "'0 */1 * * *'", "'0 0-23 * * *'", "@hourly", "@daily --time-zone UTC"] {
        assert_eq!(create("Europe/London", flags).code, 0, "{flags}");
    }
    assert_eq!(create("Etc/UTC", "@daily").code, 0);
}

#[test]
fn backfill_reads_and_prints_dates_in_the_zone_of_the_schedule() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq schedule create n --cron '30 2 * * *' --time-zone Europe/Berlin --paused -- true");

    let backfill = "TZ=America/Los_Angeles raftq schedule backfill n --from 2020-01-02 --to 2020-01-02 --dry-run";

    assert_eq!(bash_ok(&cluster, backfill), "2020-01-02 02:30:00 CET\n");
}

#[test]
fn backfill_of_missing_runs_from_before_a_change_of_times_is_rejected() {
    let cluster = Cluster::of_one();
    let define =
        |cron: &str| bash_ok(&cluster, &format!("raftq schedule create n --cron '{cron}' --paused --replace -- true"));
    let backfill = "raftq schedule backfill n --from 2020-01-01 --to 2020-01-03";
    define("0 1 * * *");
    define("30 2 * * *");
    assert_eq!(bash_ok(&cluster, &format!("{backfill} --missing")).lines().count(), 3);

    define("0 4 * * *");
    let rejected = bash(&cluster, &format!("{backfill} --missing"));

    assert_eq!((rejected.code, &*rejected.stdout), (2, ""));
    assert!(rejected.stderr.contains("the schedule's times changed at"), "{}", rejected.stderr);
    assert_eq!(bash_ok(&cluster, backfill).lines().count(), 3);
}

#[test]
fn replace_schedule_resets_omitted_flags_and_keeps_the_pause() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq schedule create n --every 1h --overlap skip -- true");
    bash_ok(&cluster, "raftq schedule pause n");

    let replaced = bash_ok(&cluster, "raftq schedule create n --every 1h --replace --json -- true");

    let replaced: Value = serde_json::from_str(&replaced).unwrap();
    assert_eq!(replaced["overlap"], "allow");
    assert_eq!(replaced["paused"], true);
}

fn cluster_with_test_clock() -> Cluster {
    let cluster = Cluster::builder().nodes(1).configure();
    cluster.node(1).set_shell_prelude("export RAFTQ_TEST_CLOCK=1");
    cluster.start_all();
    cluster.settle();
    cluster
}
