//! Limits and learned resource requests.

use serde_json::json;

use crate::harness::{Cluster, Process, Session, scenario};

#[test]
fn submit_beyond_live_job_limit_is_rejected() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    session.put("/v1/policy", &json!({"live_jobs_max": 5})).ok();
    session.submit_each(&vec![session.task(1); 4]);

    let results = session.submit_all(&vec![session.task(1); 2]);
    assert_eq!(results[0]["ok"], true, "{results:?}");
    assert_eq!(results[1]["error"]["code"], "queue_full", "{results:?}");

    session.succeed(&session.take(), json!(null));
    let results = session.submit_all(&vec![session.task(1); 2]);
    assert_eq!(results[0]["ok"], true, "{results:?}");
    assert_eq!(results[1]["error"]["code"], "queue_full", "{results:?}");
}

#[test]
fn claim_across_failover_respects_limit_groups() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    session.submit_each(&vec![session.task_with(1, json!({"limits": ["a:3", "b:2"]})); 5]);

    let mut grants = vec![session.take(), session.take()];
    assert!(session.claim().is_none(), "b admits two");

    session.succeed(&grants.remove(0), json!(null));
    grants.push(session.take());
    assert!(session.claim().is_none());

    session.put("/v1/limits/b", &json!({"max": 4})).ok();
    grants.push(session.take());
    assert!(session.claim().is_none(), "a admits three");

    cluster.kill_leader();
    assert!(session.claim().is_none(), "a new leader forgot what runs");
    session.succeed(&grants.remove(0), json!(null));
    session.take();
}

#[test]
fn finish_in_resource_group_updates_learned_requests() {
    scenario(|session| {
        let first_group = format!("{}-g1", session.queue);
        let ten = format!("{}-g10", session.queue);

        for peak in 0..20_u64 {
            session.submit(&session.task_with(1, json!({"resource_group": first_group})));
            let finish = json!({"outcome": "success", "peak_ram_mb": 1 + peak / 2, "wall_ms": 1000});
            session.lease_ok(session.take().item("finish", finish));
        }
        session.submit(&session.task_with(1, json!({"resource_group": ten})));

        let stats = session.get("/v1/stats").ok();
        let learned = |group: &str| stats["learned"][group].clone();
        assert_eq!(learned(&first_group)["ram_mb"], 100, "{stats}");
        assert_eq!(learned(&first_group)["time_s"], 1, "{stats}");
        assert!(learned(&ten).is_null(), "one group reads another: {stats}");

        assert_eq!(Process::output(session.cluster, &["stats", "--reset", &first_group]).0, Some(0));
        let stats = session.get("/v1/stats").ok();
        assert!(stats["learned"][&first_group].is_null(), "it was to forget: {stats}");
    });
}
