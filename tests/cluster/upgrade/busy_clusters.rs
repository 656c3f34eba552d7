//! Opens the cluster that each release left when it was killed in the middle of its work.
//!
//! The logs end with contended claims and the finishes of their grants. An entry has only the claim, so a node must
//! replay it by the rules of its level to grant the same leases again.

use raftq_types::feature_level::FeatureLevel;
use serde_json::{Value, json};

use crate::harness::{
    Cluster, SETTLE, Session, eventually,
    fixtures::{Archive, Fixture},
    log_tail::set_level_of_tail,
    raftq_ok,
    responses::compare_responses,
};

/// The first entry of the log tail contains this name, and changes no job.
const TAIL_MARKER: &str = "start-of-tail";
/// Later rules grant the same leases in this level's tail. They differ in that a signal without a wait wakes its job.
const LEVEL_WITHOUT_LOSSES: FeatureLevel = FeatureLevel(15);

#[test]
fn open_busy_cluster_of_each_release_keeps_jobs_leases_and_outputs() {
    let _lock = Archive::Busy.lock();
    Archive::Busy.for_each_release(1, |fixture| {
        let cluster = fixture.start_cluster();

        assert_eq!(job_differences(fixture, &cluster), Vec::<String>::new());
        assert_outputs_are_whole(fixture, &cluster);
        finish_contended_jobs(fixture, &cluster);
        assert_replicas_agree(&cluster);
    });
}

#[test]
fn open_busy_cluster_without_one_member_serves_and_lets_it_rejoin() {
    let _lock = Archive::Busy.lock();
    Archive::Busy.for_each_release(1, |fixture| {
        let cluster = fixture.configure_cluster();
        start_nodes_with_tails(&cluster);

        assert_eq!(job_differences(fixture, &cluster), Vec::<String>::new());
        assert_outputs_are_whole(fixture, &cluster);
        finish_contended_jobs(fixture, &cluster);
        assert_eq!(cluster.status(cluster.leader())["feature_level"], FeatureLevel::OLDEST_SERVED.0);

        cluster.heal();
        cluster.wait_for_newest_level();
        assert_replicas_agree(&cluster);
    });
}

/// Shows that the other tests would notice if an old rule were deleted together with the rest of its level.
#[test]
fn replay_tail_of_each_unserved_level_by_todays_rules_loses_successes() {
    let _lock = Archive::Busy.lock();
    Archive::Busy.for_each_release(1, |fixture| {
        let recorded_level = FeatureLevel(fixture.feature_level());

        // The edit itself must lose nothing.
        assert_eq!(job_differences(fixture, &replay_tail(fixture, recorded_level)), Vec::<String>::new());

        if recorded_level == LEVEL_WITHOUT_LOSSES {
            assert_ne!(job_differences(fixture, &replay_tail(fixture, FeatureLevel::NEWEST)), Vec::<String>::new());
        } else if recorded_level < FeatureLevel::OLDEST_SERVED {
            let lost = lost_successes(fixture, &replay_tail(fixture, FeatureLevel::NEWEST));
            eprintln!("today's rules lose {lost} successes");
            assert!(lost > 0, "the tail does not depend on the rules of level {recorded_level}");
        }
    });
}

fn start_nodes_with_tails(cluster: &Cluster) {
    cluster.node(1).start();
    cluster.node(2).start();
    cluster.settle();
}

fn replay_tail(fixture: &Fixture, level: FeatureLevel) -> Cluster {
    let cluster = fixture.configure_cluster();
    for id in [1, 2] {
        set_level_of_tail(cluster.node(id), TAIL_MARKER, level);
    }
    start_nodes_with_tails(&cluster);
    cluster
}

fn job_differences(fixture: &Fixture, cluster: &Cluster) -> Vec<String> {
    let client = cluster.client();
    let mut found = Vec::new();
    for (id, released) in fixture.jobs() {
        compare_responses(&format!("job {id}"), released, &client.get(&format!("/v1/jobs/{id}")).ok(), &mut found);
    }
    found
}

/// Counts the jobs that had succeeded, and whose ID now names no job, another job or an unsuccessful job.
fn lost_successes(fixture: &Fixture, cluster: &Cluster) -> usize {
    let client = cluster.client();
    let is_lost = |(id, released): &(u64, &Value)| {
        let job = client.get(&format!("/v1/jobs/{id}")).body;
        job["status"] != "success" || job["name"] != released["name"]
    };
    fixture.jobs().filter(|(_, job)| job["status"] == "success").filter(is_lost).count()
}

/// Each of these jobs has run `seq`, and printed more than its record keeps.
fn assert_outputs_are_whole(fixture: &Fixture, cluster: &Cluster) {
    for (id, lines) in fixture.answers["outputs"].as_object().expect("the outputs are listed by job") {
        let expected: String = (1..=lines.as_u64().expect("a number")).map(|line| format!("{line}\n")).collect();
        let output = raftq_ok(cluster, &["logs", id]);
        assert!(output.stdout == expected, "job {id} has {} bytes: {}", output.stdout.len(), output.stderr);
    }
}

/// Finishes the leases that the release has granted, and then the jobs that were waiting for their capacity.
fn finish_contended_jobs(fixture: &Fixture, cluster: &Cluster) {
    let session = Session::new(cluster, "new");
    let leases = fixture.answers["leases"].as_object().expect("the leases are listed by job");
    assert!(!leases.is_empty());
    for (job, lease) in leases {
        let job: u64 = job.parse().expect("a job ID");
        session.lease_ok(json!({"job": job, "lease": lease, "do": "finish", "outcome": "success"}));
    }

    let claim = json!({
        "worker": {"id": "large", "host": "large", "pid": 1},
        "queues": ["red", "green"],
        "max": 100,
        "start": true,
        "free": {"cores": 8, "ram_mb": 8000},
        "named_resources": {"license": 2},
    });
    eventually("all contended jobs have run", SETTLE, || {
        for grant in session.claim_with(claim.clone()) {
            session.succeed(&grant, Value::Null);
        }
        let live = session.get("/v1/jobs?status=queued,delayed,running&fields=queue&limit=1000").ok();
        let mut jobs = live["jobs"].as_array().expect("a list").iter();
        jobs.all(|job| job["queue"] != "red" && job["queue"] != "green").then_some(())
    });

    assert_eq!(session.submit(&session.task(1)), fixture.last_job() + 1);
}

/// The release itself has applied the tail on node 3, so this compares today's replay with the original.
fn assert_replicas_agree(cluster: &Cluster) {
    cluster.wait_for_equal_hashes(SETTLE);
    raftq_ok(cluster, &["cluster", "verify"]);
}
