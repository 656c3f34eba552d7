//! A unique key never joins different work.

use super::*;

const CALL_KEY: &str = "5f2b51ca2fdc5baa31ec02e002f69aec5f2b51ca2fdc5baa31ec02e002f69aec";
const COMMAND_KEY: &str = "command-5f2b51ca2fdc5baa31ec02e002f69aec";

async fn submit(cluster: &TestCluster, spec: &Value) -> Value {
    cluster.submit_json(&json!({ "jobs": [spec] })).await[0].take()
}

fn with(spec: &Value, fields: Value) -> Value {
    let mut spec = spec.clone();
    let Value::Object(fields) = fields else { panic!("expected an object") };
    spec.as_object_mut().expect("a spec is an object").extend(fields);
    spec
}

fn cause(result: &Value) -> &Value {
    &result["error"]["details"]["cause"]
}

/// Makes a lease call for a job, and then fails that job.
async fn fail_after(cluster: &TestCluster, id: u64, call: Value) {
    let lease = cluster.claim_and_start(id).await;
    let item = with(&call, json!({ "job": id, "lease": lease }));
    let response = cluster.post_json("/v1/leases", &json!({ "items": [item] })).await.ok();
    assert_eq!(response["results"][0]["ok"], true, "{response}");
    cluster.finish(id, lease, final_failure()).await;
}

#[tokio::test]
async fn derived_key_gives_each_tenant_its_own_job() {
    let cluster = TestCluster::formed(1).await;
    for work in [json!({ "kind": "python:report", "unique": CALL_KEY }), json!({ "shell": "x", "unique": COMMAND_KEY })]
    {
        let specs = [with(&work, json!({ "tenant": "acme" })), with(&work, json!({ "tenant": "globex" })), work];
        let once = json!({ "jobs": specs, "once": true });

        let ids = cluster.submit_all(specs.clone()).await;
        assert_eq!(ids, [ids[0], ids[0] + 1, ids[0] + 2]);

        // Whether a job is found does not depend on the jobs of the other tenants.
        for (spec, id) in specs.iter().zip(&ids) {
            assert_eq!(submit(&cluster, spec).await["id"], *id);
            cluster.run(*id, success()).await;
            assert_eq!(cluster.submit_json(&once).await.ids(), ids);
        }
    }
    cluster.end().await;
}

#[tokio::test]
async fn written_key_of_other_tenant_or_kind_is_rejected() {
    let cluster = TestCluster::formed(1).await;
    let report = json!({ "kind": "report", "unique": "monthly", "tenant": "acme" });
    let others = [
        (with(&report, json!({ "tenant": "globex" })), "key_of_other_tenant"),
        (with(&report, json!({ "kind": "invoice", "rerun_on_loss": false })), "key_of_other_kind"),
        (json!({ "kind": "report", "unique": "monthly", "args": { "of": "house" } }), "key_of_other_tenant"),
    ];
    let assert_rejected = async |policy: &str| {
        for (other, expected) in &others {
            let result = submit(&cluster, &with(other, json!({ "on_conflict": policy }))).await;
            assert_eq!(cause(&result), expected, "{policy}");
        }
    };

    let results = cluster.submit_json(&json!({ "jobs": [report, others[0].0, others[1].0, others[2].0] })).await;
    assert_eq!([1, 2, 3].map(|line| cause(&results[line])), ["key_of_other_line"; 3]);
    let id = results[0]["id"].number();

    for policy in ["keep", "retry_failed", "skip_succeeded", "add_if_failed", "replace"] {
        assert_rejected(policy).await;
    }
    assert_eq!(submit(&cluster, &json!({ "kind": "report", "unique": "monthly" })).await["id"], id);

    let lease = cluster.claim_and_start(id).await;
    assert_rejected("replace").await;
    cluster.finish(id, lease, success()).await;
    assert_rejected("skip_succeeded").await;
    assert_eq!(submit(&cluster, &others[0].0).await["outcome"], "created");
    cluster.end().await;
}

#[tokio::test]
async fn key_of_continuation_with_other_kind_finds_the_workflow() {
    let cluster = TestCluster::formed(1).await;
    let order = json!({ "kind": "order", "unique": "order-17" });
    let id = submit(&cluster, &order).await["id"].number();
    cluster.run(id, with(&success(), json!({ "continue_as": { "kind": "shipment" } }))).await;

    assert_eq!(submit(&cluster, &order).await["id"], id + 1);
    cluster.end().await;
}

#[tokio::test]
async fn key_of_other_user_joins_only_the_same_job() {
    let cluster = SecuredCluster::start(1).await;
    let ann = cluster.token("ann", &["submit"], &[]).await;
    let bob = cluster.token("bob", &["submit"], &[]).await;
    let nightly = json!({ "shell": "./backup", "unique": "nightly" });
    let id = cluster.submit_as(&ann, &nightly.to_string()).await;
    let submit = async |spec: Value| cluster.post_json_as(&bob, "/v1/jobs", &spec).await.json()["results"][0].take();

    assert_eq!(submit(with(&nightly, json!({ "timeout_s": 5 }))).await["id"], id);
    assert_eq!(cause(&submit(with(&nightly, json!({ "shell": "./report" }))).await), "key_of_other_user");
    cluster.end().await;
}

#[tokio::test]
async fn tenants_that_tokens_fix_share_no_job() {
    let cluster = SecuredCluster::start(1).await;
    let mut results = Vec::new();
    for name in ["acme", "globex"] {
        let secret = cluster.token(name, &["submit"], &[]).await;
        let path = format!("/v1/tokens/{}", secret.id());
        cluster.request(&cluster.admin, Method::PATCH, &path, &json!({ "tenant": name }).to_string()).await.ok();
        let jobs = [CALL_KEY, "monthly"].map(|key| json!({ "kind": "python:report", "unique": key }));
        results.push(cluster.post_json_as(&secret, "/v1/jobs", &json!({ "jobs": jobs })).await.ok()["results"].take());
    }

    assert_eq!(results[1][0]["outcome"], "created");
    assert_eq!(cause(&results[1][1]), "key_of_other_tenant");
    cluster.end().await;
}

#[tokio::test]
async fn signal_reaches_any_holder_except_of_other_tenant() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "chat", "unique": "chat-7", "tenant": "acme"}"#).await;
    let send = async |job: Value| {
        cluster.post_json("/v1/signals", &json!({ "unique": "chat-7", "name": "message", "job": job })).await.json()
    };

    assert_eq!(send(json!({ "kind": "support" })).await["id"], id);
    assert_eq!(cause(&send(json!({ "kind": "chat", "tenant": "globex" })).await), "key_of_other_tenant");

    cluster.run(id, final_failure()).await;
    assert_eq!(send(json!({ "kind": "support", "on_conflict": "retry_failed" })).await["id"], id);
    cluster.end().await;
}

#[tokio::test]
async fn resubmit_failed_job_keeps_checkpoint_only_for_the_same_work() {
    let cluster = TestCluster::formed(1).await;
    let changes = [
        (json!({ "timeout_s": 60, "max_ram_mb": 100, "retries": 2 }), json!(2)),
        (json!({ "shell": "./convert v2" }), Value::Null),
        (json!({ "env": { "timeout_s": "2" } }), Value::Null),
    ];
    for once in [false, true] {
        for (number, (change, checkpoint)) in changes.iter().enumerate() {
            let key = format!("{once}-{number}");
            let spec = json!({ "shell": "./convert", "unique": key, "timeout_s": 30, "env": { "timeout_s": "1" } });
            let id = submit(&cluster, &spec).await["id"].number();
            fail_after(&cluster, id, json!({ "do": "touch", "checkpoint": 2 })).await;

            let results = cluster.submit_json(&json!({ "jobs": [with(&spec, change.clone())], "once": once })).await;

            assert_eq!(results[0]["outcome"], "retried");
            let job = cluster.get(0, &format!("/v1/jobs/{id}?fields=checkpoint")).await.ok();
            assert_eq!(job["checkpoint"], *checkpoint, "{change}, once: {once}");
        }
    }
    cluster.end().await;
}

#[tokio::test]
async fn resubmit_failed_workflow_retries_only_the_same_work() {
    let cluster = TestCluster::formed(1).await;
    let order = json!({ "kind": "order", "args": 1, "unique": "order" });
    let id = submit(&cluster, &order).await["id"].number();
    fail_after(&cluster, id, json!({ "do": "record", "steps": [{ "name": "charge", "type": "run" }] })).await;

    assert_eq!(cause(&submit(&cluster, &with(&order, json!({ "args": 2 }))).await), "key_of_failed_job");
    assert_eq!(submit(&cluster, &order).await["outcome"], "retried");
    cluster.end().await;
}

#[tokio::test]
async fn resubmit_failed_job_that_must_not_run_twice_runs_nothing() {
    let cluster = TestCluster::formed(1).await;
    let requests = [
        ("bury", json!({ "on_conflict": "keep" })),
        ("bury", json!({ "once": true })),
        ("error", json!({ "once": true })),
        ("error", json!({ "once": true, "revisions": ["1"] })),
    ];
    for (number, (on_failure, request)) in requests.iter().enumerate() {
        let pay =
            json!({ "kind": "pay", "unique": number.to_string(), "rerun_on_loss": false, "on_failure": on_failure });
        let request = with(request, json!({ "jobs": [pay] }));
        let id = cluster.submit_json(&request).await.ids()[0];
        cluster.run(id, final_failure()).await;

        assert_eq!(cluster.submit_json(&request).await.ids(), [id], "{request}");
        assert_eq!(cluster.job(id).await["state"], "failed", "{request}");
    }

    let changed = json!({ "kind": "pay", "args": 2, "unique": "0" });
    assert_eq!(cause(&submit(&cluster, &changed).await), "key_of_failed_job");
    cluster.end().await;
}

#[tokio::test]
async fn call_key_gives_each_queue_its_own_job() {
    let cluster = TestCluster::formed(1).await;
    let plain_key = format!("call-{}", "b".repeat(64));
    for call in [json!({ "kind": "python:reindex", "unique": CALL_KEY }), json!({ "kind": "x", "unique": plain_key })] {
        let specs = ["prod", "staging", "test"].map(|queue| with(&call, json!({ "queue": queue })));

        let mut ids = cluster.submit_all(specs[..2].to_vec()).await;
        ids.push(submit(&cluster, &specs[2]).await["id"].number());
        assert_eq!(ids, [ids[0], ids[0] + 1, ids[0] + 2]);

        // The first job has the key as earlier releases stored it, and the others are found after it has ended.
        for (spec, id) in specs.iter().zip(&ids) {
            assert_eq!(submit(&cluster, spec).await["id"], *id);
            cluster.run(*id, success()).await;
        }
    }
    cluster.end().await;
}

#[tokio::test]
async fn schedule_of_other_queue_is_moved_only_by_its_own_deploy() {
    let cluster = TestCluster::formed(1).await;
    let schedule = |queue: &str| json!({ "cron": "@yearly", "spec": { "kind": "x", "queue": queue } });
    let of_worker = |queue: &str| with(&schedule(queue), json!({ "unless_deployed": true }));
    let deploy = async |queue: &str| {
        cluster.put_json("/v1/applications/shop", &json!({ "schedules": { "nightly": schedule(queue) } })).await
    };
    cluster.put_json("/v1/schedules/nightly", &of_worker("prod")).await.ok();

    for response in [cluster.put_json("/v1/schedules/nightly", &of_worker("staging")).await, deploy("staging").await] {
        assert_eq!(response.error_details()["cause"], "schedule_of_other_queue");
    }

    deploy("prod").await.ok();
    deploy("slow").await.ok();
    cluster.end().await;
}
