//! More submissions than the cluster can commit.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::Duration,
};

use serde_json::json;

use crate::harness::{Call, Client, Cluster, Fault, SETTLE, Session, eventually};

const SUBMITTERS: usize = 16;
/// One such job fills an entry, so slow disks limit the cluster to a few jobs per second.
const BODY_BYTES: usize = 1_000_000;

/// The outcomes of the submissions so far.
#[derive(Default)]
struct Outcomes {
    accepted: AtomicU64,
    shed: AtomicU64,
    is_over: AtomicBool,
}

impl Outcomes {
    fn submit_until_over(&self, client: &Client) {
        let job = json!({"queue": "flood", "kind": "flood", "body": "x".repeat(BODY_BYTES)});
        while !self.is_over.load(Ordering::Relaxed) {
            match client.attempt(&Call::post("/v1/jobs", &job).within(SETTLE)) {
                Ok(response) if response.status == 200 => _ = self.accepted.fetch_add(1, Ordering::Relaxed),
                Ok(response) if response.code() == "busy" => _ = self.shed.fetch_add(1, Ordering::Relaxed),
                _ => {}
            }
            // Retrying immediately would take the CPU from the nodes.
            thread::sleep(Duration::from_millis(200));
        }
    }

    /// Waits until the cluster has both accepted and shed more submissions.
    fn wait_for_overload(&self) {
        let counts = || [&self.accepted, &self.shed].map(|count| count.load(Ordering::Relaxed));
        let [accepted, shed] = counts();
        let has_both = || matches!(counts(), [now_accepted, now_shed] if now_accepted > accepted && now_shed > shed);
        eventually("submissions are accepted and shed", 3 * SETTLE, || has_both().then_some(()));
    }
}

/// Ends the flood even if the test fails.
struct StopOnDrop<'a>(&'a Outcomes);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}

/// Runs `scenario` on an overloaded cluster, and then checks that the cluster has every job that it acknowledged.
fn under_overload(cluster: &Cluster, scenario: impl FnOnce(&Outcomes)) {
    cluster.nodes.iter().for_each(|node| node.fail(Fault::SlowDisk(250)));
    let outcomes = Outcomes::default();
    thread::scope(|scope| {
        let _stop = StopOnDrop(&outcomes);
        for _ in 0..SUBMITTERS {
            let outcomes = &outcomes;
            let client = cluster.client();
            scope.spawn(move || outcomes.submit_until_over(&client));
        }
        outcomes.wait_for_overload();
        scenario(&outcomes);
    });
    let stored = cluster.client().get("/v1/stats").ok()["live_jobs"].as_u64().expect("a count");
    assert!(stored >= outcomes.accepted.load(Ordering::Relaxed), "an acknowledged job is missing");
}

#[test]
fn running_job_outlasts_overload_and_failover() {
    let cluster = Cluster::with_faults();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&session.task(1));
    let grant = session.take();

    under_overload(&cluster, |outcomes| {
        eventually("the health check reports the overload", SETTLE, || {
            session.touch(&grant);
            session.get("/v1/health").text.contains(r#""code":"overloaded""#).then_some(())
        });
        cluster.kill_leader();
        outcomes.wait_for_overload();
        session.succeed(&grant, json!(null));
    });

    assert_eq!(session.job(id)["ops"][0]["attempts"], 1);
}

#[test]
fn graceful_stop_cancellation_and_retention_complete_under_overload() {
    let cluster = Cluster::with_faults();
    let session = Session::new(&cluster, "q");
    session.put("/v1/policy", &json!({"archive_after_ms": 1000, "delete_after_ms": 1000})).ok();
    let id = session.submit(&session.task(1));

    under_overload(&cluster, |outcomes| {
        let leader = cluster.leader();
        assert!(leader.terminate(2 * SETTLE).success(), "{}", leader.log());
        outcomes.wait_for_overload();
        session.verb(id, "cancel", json!({}));
        eventually("retention deletes the canceled job", SETTLE, || {
            (session.get(&format!("/v1/jobs/{id}")).status == 404).then_some(())
        });
    });
}

#[test]
fn second_user_submits_and_runs_a_job_during_a_flood() {
    let cluster = Cluster::with_faults();
    let session = Session::new(&cluster, "q");

    under_overload(&cluster, |_| {
        cluster.client().call(Call::post("/v1/jobs", &session.task(1)).header("raftq-user", "bystander")).ok();
        session.succeed(&session.take(), json!(null));
    });

    let jobs = session.get("/v1/jobs?queue=q&fields=status,submitted_by").ok();
    assert_eq!(jobs["jobs"][0]["status"], "success");
    assert_eq!(jobs["jobs"][0]["submitted_by"], "bystander");
}
