//! The rules of grants and of token changes that `generated_grants.rs` does not reach.

use raftq_common::token::Secret;

use super::*;

const COMMAND: &str = r#"{"shell":"true","queue":"q"}"#;
const CHANGE: &str = r#"{"shell":"changed"}"#;

/// Creates a token for the queue `q`, and then changes these fields.
async fn token_with(cluster: &SecuredCluster, user: &str, fields: Value) -> Secret {
    let token = cluster.token(user, &["operate"], &["q"]).await;
    cluster
        .request(&cluster.admin, Method::PATCH, &format!("/v1/tokens/{}", token.id()), &fields.to_string())
        .await
        .ok();
    token
}

#[tokio::test]
async fn change_without_part_of_the_grant_is_rejected() {
    let cluster = SecuredCluster::start(1).await;
    let job = cluster.submit_as(&cluster.token("ann", &["operate"], &["q"]).await, COMMAND).await;
    let path = format!("/v1/jobs/{job}");

    for fields in [json!({ "roles": ["submit"] }), json!({ "tenant": "lab" }), json!({ "run_as": "etl" })] {
        let editor = token_with(&cluster, "ann", fields).await;
        let edit = cluster.request(&editor, Method::PATCH, &path, CHANGE).await;
        let rerun = cluster.post_as(&editor, &format!("{path}/rerun"), &format!(r#"{{"set":{CHANGE}}}"#)).await;

        assert_eq!([edit, rerun].map(|response| response.error_details()["reason"].take()), ["grant"; 2]);
    }

    let colleague = cluster.token("bob", &["operate"], &["q"]).await;
    cluster.request(&colleague, Method::PATCH, &path, CHANGE).await.ok();
    cluster.end().await;
}

#[tokio::test]
async fn change_by_own_narrowed_token_keeps_its_run_as() {
    let cluster = SecuredCluster::start(1).await;
    let ann = cluster.token("ann", &["submit"], &["q", "r"]).await;
    let job = cluster.submit_as(&ann, COMMAND).await;
    let narrowing = r#"{"queues":["q"],"run_as":"etl"}"#;
    cluster.request(&cluster.admin, Method::PATCH, &format!("/v1/tokens/{}", ann.id()), narrowing).await.ok();

    let copy = cluster.post_as(&ann, &format!("/v1/jobs/{job}/rerun"), r#"{"set":{"run_as":"root"}}"#).await.ok();

    let copy = cluster.get_as(&ann, &format!("/v1/jobs/{}", copy["id"])).await.ok();
    assert_eq!(copy["ops"][0]["args"]["run_as"], "etl");
    cluster.end().await;
}

#[tokio::test]
async fn rerun_and_scheduled_run_take_no_tenant_or_run_as_from_the_requester() {
    let cluster = SecuredCluster::start(1).await;
    let ann = cluster.token("ann", &["operate"], &["q"]).await;
    let job = cluster.submit_as(&ann, COMMAND).await;
    cluster.put_as(&ann, "/v1/schedules/s", &format!(r#"{{"cron":"@yearly","spec":{COMMAND}}}"#)).await.ok();
    let operator = token_with(&cluster, "bob", json!({ "tenant": "lab", "run_as": "etl" })).await;

    for path in [format!("/v1/jobs/{job}/rerun"), "/v1/schedules/s/run".to_owned()] {
        let id = cluster.post_as(&operator, &path, "").await.ok()["id"].take();

        let copy = cluster.get_as(&ann, &format!("/v1/jobs/{id}")).await.ok();
        assert_eq!([&copy["submitted_by"], &copy["tenant"]], ["ann"; 2], "{path}");
        assert_eq!(copy["ops"][0]["args"], json!({ "shell": "true" }), "{path}");
    }
    cluster.end().await;
}

#[tokio::test]
async fn define_schedule_again_gives_it_the_requesters_user() {
    let cluster = SecuredCluster::start(1).await;
    let definition = format!(r#"{{"cron":"@yearly","spec":{COMMAND}}}"#);

    for user in ["ann", "bob"] {
        let token = cluster.token(user, &["operate"], &[]).await;
        assert_eq!(cluster.put_as(&token, "/v1/schedules/s", &definition).await.ok()["created_by"], user);
    }
    cluster.end().await;
}

#[tokio::test]
async fn replace_by_key_brings_own_grant_only_to_own_job() {
    let cluster = SecuredCluster::start(1).await;
    let spec =
        |shell: &str| json!({ "shell": shell, "queue": "q", "unique": "k", "on_conflict": "replace" }).to_string();
    let function = |args: u32| json!({ "kind": "python:f", "args": args, "queue": "q", "unique": "a".repeat(64), "on_conflict": "replace" });
    let wide = cluster.token("ann", &["submit"], &[]).await;
    let job = cluster.submit_as(&wide, &spec("first")).await;
    cluster.submit_as(&wide, &function(1).to_string()).await;

    let by_colleague =
        cluster.post_json_as(&cluster.token("bob", &["operate"], &["q"]).await, "/v1/jobs", &function(2)).await;
    assert_eq!(by_colleague.error_details()["reason"], "grant");

    assert_eq!(cluster.submit_as(&cluster.token("ann", &["submit"], &["q"]).await, &spec("second")).await, job);
    let credential = cluster.claim_command(&cluster.admin, job).await.credential;
    assert_eq!(cluster.get_as(&credential, "/v1/auth").await.ok()["you"]["queues"], json!(["q"]));
    cluster.end().await;
}

#[tokio::test]
async fn submit_with_key_of_failed_job_of_other_user_is_rejected() {
    let cluster = SecuredCluster::start(1).await;
    let spec = r#"{"shell":"true","queue":"q","unique":"k","on_conflict":"retry_failed"}"#;
    let job = cluster.submit_as(&cluster.admin, spec).await;
    let command = cluster.claim_command(&cluster.admin, job).await;
    cluster.report(&command, final_failure()).await;

    let response = cluster.post_as(&cluster.token("ann", &["submit"], &[]).await, "/v1/jobs", spec).await;

    assert_eq!(response.error_details()["cause"], "key_of_failed_job");
    cluster.end().await;
}

#[tokio::test]
async fn change_to_renewed_token_reaches_all_of_its_secrets() {
    let cluster = SecuredCluster::start(1).await;
    let first = cluster.token("ann", &["submit"], &[]).await;
    let second = cluster.renew(&first).await;
    let third = cluster.renew(&first).await;

    cluster
        .request(&cluster.admin, Method::PATCH, &format!("/v1/tokens/{}", first.id()), r#"{"queues":["q"]}"#)
        .await
        .ok();
    let you = cluster.get_as(&third, "/v1/auth").await.ok()["you"].take();
    assert_eq!(you["queues"], json!(["q"]));
    assert!(cluster.get_as(&second, "/v1/auth").await.ok()["you"]["expires_at"].is_u64());

    cluster.revoke(&third).await;
    for secret in [&first, &second] {
        cluster.get_as(secret, "/v1/auth").await.assert_status(401);
    }
    cluster.try_renew(&first, &Secret::draw()).await.assert_status(409);
    cluster.end().await;
}

#[tokio::test]
async fn revoke_names_dependent_work_and_hands_it_only_to_an_equal_token() {
    let cluster = SecuredCluster::start(1).await;
    let first = cluster.token("ann", &["operate"], &["q"]).await;
    let job = cluster.submit_as(&first, COMMAND).await;
    cluster.submit_as(&cluster.admin, COMMAND).await;
    let second = cluster.renew(&first).await;
    cluster.put_as(&second, "/v1/schedules/s", &format!(r#"{{"cron":"@yearly","spec":{COMMAND}}}"#)).await.ok();
    let revoke = async |old: &Secret, body: Value| {
        cluster.post_json_as(&cluster.admin, &format!("/v1/tokens/{}/revoke", old.id()), &body).await
    };

    assert_eq!(revoke(&first, json!({})).await.ok()["work"], Value::Null);
    let work = json!({ "schedules": ["s"], "job_count": 1, "jobs": [job], "is_partial": false });
    assert_eq!(revoke(&second, json!({})).await.ok()["work"], work);

    for (user, fields) in
        [("bob", json!({ "name": "b" })), ("ann", json!({ "queues": ["r"] })), ("ann", json!({ "tenant": "lab" }))]
    {
        let other = token_with(&cluster, user, fields).await;
        revoke(&second, json!({ "hand_over_to": other.id() })).await.assert_invalid("hand_over_to");
    }
    let revoked = cluster.token("ann", &["operate"], &["q"]).await;
    cluster.revoke(&revoked).await;
    revoke(&second, json!({ "hand_over_to": revoked.id() })).await.assert_status(409);

    let heir = cluster.token("ann", &["operate"], &["q"]).await;
    let confined = token_with(&cluster, "ann", json!({ "run_as": "etl" })).await;
    revoke(&confined, json!({ "hand_over_to": heir.id() })).await.assert_invalid("hand_over_to");
    revoke(&heir, json!({ "hand_over_to": heir.id() })).await.assert_invalid("hand_over_to");
    revoke(&second, json!({ "hand_over_to": heir.id() })).await.ok();
    let last = cluster.token("ann", &["operate"], &[]).await;
    revoke(&heir, json!({ "hand_over_to": last.id() })).await.ok();
    cluster.get_as(&heir, "/v1/auth").await.assert_status(401);
    let credential = cluster.claim_command(&cluster.admin, job).await.credential;
    cluster.submit_as(&credential, COMMAND).await;
    cluster.end().await;
}

#[tokio::test]
async fn revoked_token_is_rejected_while_tokens_are_optional() {
    let cluster = SecuredCluster::start(1).await;
    let ann = cluster.token("ann", &["submit"], &[]).await;
    let job = cluster.submit_as(&ann, COMMAND).await;
    cluster.revoke(&ann).await;

    for mode in ["observe", "off"] {
        cluster.set_auth_mode(mode).await;
        assert_eq!(cluster.post_as(&ann, "/v1/jobs", COMMAND).await.error_details()["reason"], "revoked", "{mode}");

        // A node can admit a write just before the revocation.
        let hold = Command::Hold { ids: vec![JobId(job)], reason: None };
        cluster.propose(Command::As(ann.id().into(), Box::new(hold))).await;
        assert_eq!(cluster.job(job).await["status"], "queued", "{mode}");
    }
    cluster.end().await;
}

#[tokio::test]
async fn submit_with_restricted_token_changes_no_limit_of_other_queues() {
    let cluster = SecuredCluster::start(1).await;
    let production = cluster.token("shop", &["submit"], &["prod"]).await;
    let staging = cluster.token("staging", &["submit"], &["stg"]).await;
    let spec = |queue: &str, limit: &str| json!({ "kind": "x", "queue": queue, "limits": [limit] }).to_string();
    for limit in ["db:30", "db:20", "mail:5/s"] {
        let job = cluster.submit_as(&production, &spec("prod", limit)).await;
        cluster.post_as(&production, &format!("/v1/jobs/{job}/cancel"), "").await.ok();
    }
    for (token, queue, limit) in [(&staging, "stg", "shared:5"), (&production, "prod", "shared")] {
        cluster.submit_as(token, &spec(queue, limit)).await;
    }

    for limit in ["db:1", "mail:1/s", "shared:4"] {
        let response = cluster.post_as(&staging, "/v1/jobs", &spec("stg", limit)).await;
        assert_eq!(response.error_details()["cause"], "limit_of_other_queues", "{limit}");
    }
    for limit in ["db:50", "shared:50"] {
        cluster.submit_as(&staging, &spec("stg", limit)).await;
    }
    assert_eq!(cluster.get_as(&cluster.admin, "/v1/limits").await.ok()["limits"][0]["max"], 20);

    cluster.put_as(&cluster.admin, "/v1/limits/db", r#"{"max":10}"#).await.ok();
    cluster.submit_as(&staging, &spec("stg", "db:1")).await;
    cluster.end().await;
}

#[tokio::test]
async fn retry_with_restricted_grant_tightens_no_limit_of_other_queues() {
    let cluster = SecuredCluster::start(1).await;
    let staging = cluster.token("staging", &["submit"], &["stg"]).await;
    let old = cluster.submit_as(&staging, r#"{"kind":"x","queue":"stg","limits":["db:1"]}"#).await;
    cluster.post_as(&staging, &format!("/v1/jobs/{old}/cancel"), "").await.ok();
    cluster.submit_as(&cluster.admin, r#"{"kind":"x","queue":"prod","limits":["db:20"]}"#).await;

    cluster.post_as(&staging, &format!("/v1/jobs/{old}/retry"), "").await.ok();

    assert_eq!(cluster.get_as(&cluster.admin, "/v1/limits").await.ok()["limits"][0]["max"], 20);
    cluster.end().await;
}

#[tokio::test]
async fn submit_with_restricted_token_tightens_any_limit_while_tokens_are_optional() {
    let cluster = SecuredCluster::start(1).await;
    let staging = cluster.token("staging", &["submit"], &["stg"]).await;
    cluster.submit_as(&cluster.admin, r#"{"kind":"x","queue":"prod","limits":["db:20"]}"#).await;
    cluster.set_auth_mode("observe").await;

    cluster.submit_as(&staging, r#"{"kind":"x","queue":"stg","limits":["db:1"]}"#).await;

    assert_eq!(cluster.get_as(&cluster.admin, "/v1/limits").await.ok()["limits"][0]["max"], 1);
    cluster.end().await;
}

#[tokio::test]
async fn change_to_unrestricted_job_needs_all_queues() {
    let cluster = SecuredCluster::start(1).await;
    let path = format!("/v1/jobs/{}", cluster.submit_as(&cluster.admin, COMMAND).await);

    let edit = cluster.request(&cluster.token("bob", &["operate"], &["q"]).await, Method::PATCH, &path, CHANGE).await;

    assert_eq!(edit.error_details()["reason"], "grant");
    cluster.end().await;
}

#[tokio::test]
async fn remove_role_submit_leaves_the_tokens_jobs_no_rights() {
    let cluster = SecuredCluster::start(1).await;
    let ann = cluster.token("ann", &["submit"], &[]).await;
    let command = cluster.start_command(&ann).await;

    cluster
        .request(&cluster.admin, Method::PATCH, &format!("/v1/tokens/{}", ann.id()), r#"{"roles":["read"]}"#)
        .await
        .ok();

    cluster.get_as(&command.credential, "/v1/jobs").await.assert_status(401);
    let children = cluster.finish_command(&command, &[json!({ "shell": "true" })]).await;
    assert_eq!(children[0][0], false, "{children}");
    cluster.end().await;
}

#[tokio::test]
async fn replace_of_job_with_finished_op_needs_its_grant() {
    let cluster = SecuredCluster::start(1).await;
    let spec = |last: &str| json!({ "ops": [{ "shell": "first" }, { "shell": last }], "queue": "q", "unique": "k", "on_conflict": "retry_failed", "on_failure": "bury" });
    let job = cluster.submit_as(&cluster.token("ann", &["submit"], &[]).await, &spec("old").to_string()).await;
    for report in [success(), final_failure()] {
        cluster.report(&cluster.claim_command(&cluster.admin, job).await, report).await;
    }

    let response =
        cluster.post_json_as(&cluster.token("ann", &["submit"], &["q"]).await, "/v1/jobs", &spec("new")).await;

    assert_eq!(response.error_details()["cause"], "key_of_failed_job");
    cluster.end().await;
}
