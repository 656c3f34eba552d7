//! What a running command can do with its credential. `token_states.rs` covers when the credential ends.

use raftq_common::token::{Secret, SigningKey};
use raftq_types::access::grant::{Grant, LEADER_USER};

use super::*;

const COMMAND: &str = r#"{"shell":"true","queue":"q"}"#;

#[tokio::test]
async fn job_credential_keeps_queues_tenant_and_run_as_with_role_submit() {
    let cluster = SecuredCluster::start(1).await;
    let ann = Secret::draw();
    let mut request = token_request(&ann, "ann", &["operate"], &["q"]);
    request["run_as"] = "etl".into();
    cluster.create_token(&request).await;
    let path = format!("/v1/tokens/{}", ann.id());
    cluster.request(&cluster.admin, Method::PATCH, &path, r#"{"tenant":"lab"}"#).await.ok();
    // Another token of the same user must not widen the credential.
    cluster.token("ann", &["submit"], &[]).await;
    let foreign = cluster.submit_as(&cluster.admin, COMMAND).await;
    let credential = cluster.start_command(&ann).await.credential;

    let child = cluster.submit_as(&credential, r#"{"shell":"true","queue":"q","tenant":"x","run_as":"root"}"#).await;

    let job = cluster.get_as(&credential, &format!("/v1/jobs/{child}")).await.ok();
    assert_eq!(job["submitted_by"], "ann");
    assert_eq!(job["tenant"], "lab");
    assert_eq!(job["ops"][0]["args"]["run_as"], "etl", "{job}");
    cluster.post_as(&credential, "/v1/jobs", r#"{"shell":"true","queue":"prod"}"#).await.assert_status(403);
    cluster.get_as(&credential, &format!("/v1/jobs/{foreign}")).await.assert_status(404);
    cluster.post_as(&credential, &format!("/v1/jobs/{foreign}/cancel"), "").await.assert_status(404);
    cluster.end().await;
}

#[tokio::test]
async fn job_credential_reads_inputs_of_other_users_that_submitter_can_see() {
    let cluster = SecuredCluster::start(1).await;
    let ann = cluster.token("ann", &["read", "submit"], &[]).await;
    let input = cluster.start_command(&cluster.admin).await;
    cluster.finish_command(&input, &[]).await;
    let spec = json!({ "shell": "true", "depends": [[input.job, ["success"]]] });
    let merge = cluster.submit_as(&ann, &spec.to_string()).await;
    let credential = cluster.claim_command(&cluster.admin, merge).await.credential;

    let inputs = cluster.get_as(&credential, &format!("/v1/jobs/{merge}/dependencies")).await.ok();

    assert_eq!(inputs["results"][0]["status"], "success", "{inputs}");
    cluster.get_as(&credential, &format!("/v1/jobs/{}", input.job)).await.assert_status(404);
    cluster.end().await;
}

#[tokio::test]
async fn inputs_in_hidden_group_of_other_user_are_missing_without_their_count() {
    let cluster = SecuredCluster::start(1).await;
    let bob = cluster.token("bob", &["submit"], &[]).await;
    for _ in 0..2 {
        let member = cluster.submit_as(&cluster.admin, r#"{"shell":"true","queue":"q","groups":["fits"]}"#).await;
        cluster.finish_command(&cluster.claim_command(&cluster.admin, member).await, &[]).await;
    }
    let merge = cluster.submit_as(&bob, r#"{"shell":"true","depends":[["group:fits",["success"]]]}"#).await;

    let inputs = cluster.get_as(&bob, &format!("/v1/jobs/{merge}/dependencies")).await.ok();

    assert_eq!([&inputs["results"], &inputs["deleted"]], [&json!([]), &json!(1)]);
    cluster.end().await;
}

#[tokio::test]
async fn revoke_submitting_token_ends_credentials_of_descendants_and_runs() {
    let cluster = SecuredCluster::start(1).await;
    let ann = cluster.token("ann", &["operate"], &[]).await;
    cluster.token("ann", &["operate"], &[]).await;
    let parent = cluster.start_command(&ann).await;
    let submitted = cluster.submit_as(&parent.credential, COMMAND).await;
    cluster.finish_command(&parent, &[json!({ "shell": "true" })]).await;
    let child = submitted + 1;
    cluster.put_as(&ann, "/v1/schedules/s", &format!(r#"{{"every_ms":3600000,"spec":{COMMAND}}}"#)).await.ok();
    cluster.post_as(&cluster.admin, "/v1/schedules/s/run", "").await.ok();
    let run = child + 1;

    let mut credentials = Vec::new();
    for job in [submitted, child, run] {
        let credential = cluster.claim_command(&cluster.admin, job).await.credential;
        assert_eq!(cluster.get_as(&credential, "/v1/auth").await.ok()["you"]["user"], "ann");
        credentials.push(credential);
    }
    cluster.revoke(&ann).await;

    for credential in &credentials {
        assert_eq!(cluster.get_as(credential, "/v1/jobs").await.error_details()["reason"], "submitter_token");
    }
    cluster.end().await;
}

#[tokio::test]
async fn job_credential_ends_when_its_worker_can_no_longer_work() {
    let cluster = SecuredCluster::start(1).await;
    for (user, method, route, body) in
        [("edited", Method::PATCH, "", r#"{"roles":["read"]}"#), ("revoked", Method::POST, "/revoke", "")]
    {
        let worker = cluster.token(user, &["work"], &[]).await;
        cluster.token(user, &["submit"], &[]).await;
        let command = cluster.claim_command(&worker, cluster.submit_as(&cluster.admin, COMMAND).await).await;
        cluster.get_as(&command.credential, "/v1/jobs").await.ok();

        cluster.request(&cluster.admin, method, &format!("/v1/tokens/{}{route}", worker.id()), body).await.ok();

        assert_eq!(cluster.get_as(&command.credential, "/v1/jobs").await.error_details()["reason"], "lease_ended");
    }
    cluster.end().await;
}

#[tokio::test]
async fn job_credential_reads_only_its_own_variables() {
    let cluster = SecuredCluster::start(1).await;
    let ann = cluster.token("ann", &["submit"], &[]).await;
    let spec = |value: &str| json!({ "shell": "true", "env": { "KEY": value } }).to_string();
    cluster.submit_as(&ann, &spec("of-other-job")).await;
    let credential =
        cluster.claim_command(&cluster.admin, cluster.submit_as(&ann, &spec("own-value")).await).await.credential;

    let jobs = cluster.get_as(&credential, "/v1/jobs?fields=id,ops").await;

    jobs.assert_contains("own-value");
    jobs.assert_lacks("of-other-job");
    cluster.end().await;
}

#[tokio::test]
async fn job_credential_changes_only_descendants() {
    let cluster = SecuredCluster::start(1).await;
    let ann = cluster.token("ann", &["submit"], &[]).await;
    let unrelated = cluster.submit_as(&ann, r#"{"shell":"true","groups":["g"]}"#).await;
    let credential = cluster.start_command(&ann).await.credential;
    let child = cluster.claim_command(&cluster.admin, cluster.submit_as(&credential, COMMAND).await).await;
    let submitted = cluster.claim_command(&cluster.admin, cluster.submit_as(&child.credential, COMMAND).await).await;
    let descendant = cluster.finish_command(&submitted, &[json!({ "shell": "true" })]).await[0][1].number();

    for (method, route, body) in [
        (Method::PATCH, "", r#"{"shell":"env"}"#),
        (Method::POST, "/rerun", ""),
        (Method::POST, "/hold", ""),
        (Method::POST, "/cancel", ""),
        (Method::DELETE, "", ""),
    ] {
        let send =
            async |id: u64| cluster.request(&credential, method.clone(), &format!("/v1/jobs/{id}{route}"), body).await;
        assert_eq!(send(unrelated).await.error_details()["reason"], "unrelated_job", "{method} {route}");
        send(descendant).await.ok();
    }

    let removal = json!({ "jobs": [{ "old": unrelated }] });
    assert_eq!(cluster.post_json_as(&credential, "/v1/groups/g/replace", &removal).await.ok()["replaced"], json!([]));
    cluster.post_as(&credential, &format!("/v1/jobs/{unrelated}/signals"), r#"{"name":"go"}"#).await.ok();
    cluster.end().await;
}

#[tokio::test]
async fn cluster_notification_has_no_credential_and_needs_all_queues() {
    let cluster = SecuredCluster::start(1).await;
    cluster.put_as(&cluster.admin, "/v1/policy", r#"{"on_failure_run":"curl webhook-secret"}"#).await.ok();
    // This is the job that the leader builds.
    let spec = raftq_api::decode::<raftq_api::Spec>(COMMAND.as_bytes()).unwrap().into_queue().unwrap();
    let grant = Some(Arc::new(Grant::nothing()));
    let spec = raftq_types::job::Spec { submitted_by: Some(LEADER_USER.into()), grant, ..spec };
    cluster.propose(Command::Submit { jobs: vec![Ok(Arc::new(spec))], atomic: false }).await;
    let operator = cluster.token("bob", &["operate"], &["q"]).await;
    let reader = cluster.token("ann", &["read"], &[]).await;

    let copy = cluster.post_as(&cluster.admin, "/v1/jobs/1/rerun", "").await.ok()["id"].number();
    for path in ["/v1/jobs/1".to_owned(), format!("/v1/jobs/{copy}"), "/v1/jobs/1/graph".to_owned()] {
        cluster.get_as(&operator, &path).await.assert_status(404);
        cluster.get_as(&reader, &path).await.ok();
    }
    cluster.post_as(&operator, "/v1/jobs/1/cancel", "").await.assert_status(404);
    cluster.get_as(&reader, "/v1/policy").await.assert_contains("webhook-secret");

    let (grant, credential) = cluster.claim_with_key(&cluster.admin, 1).await;
    assert_ne!(grant["needs_credential"], true);
    cluster.get_as(&credential, "/v1/jobs").await.assert_status(401);
    cluster.end().await;
}

#[tokio::test]
async fn resubmit_with_new_token_replaces_revoked_token_of_waiting_job() {
    let cluster = SecuredCluster::start(1).await;
    let old = cluster.token("ann", &["submit"], &[]).await;
    let new = cluster.token("ann", &["submit"], &[]).await;
    let list = r#"{"jobs":[{"shell":"true","unique":"merge"}],"once":true}"#;
    let job = cluster.submit_as(&old, list).await;
    cluster.revoke(&old).await;

    assert_eq!(cluster.submit_as(&new, list).await, job);

    let credential = cluster.claim_command(&cluster.admin, job).await.credential;
    cluster.get_as(&credential, "/v1/jobs").await.ok();
    cluster.end().await;
}

#[tokio::test]
async fn job_credential_without_submitting_token_is_unrestricted() {
    let cluster = SecuredCluster::start(1).await;
    let ann = cluster.token("ann", &["submit"], &["q"]).await;
    cluster.set_auth_mode("off").await;
    let response = cluster.send(0, Method::POST, "/v1/jobs", &[("raftq-user", "ann")], COMMAND).await;
    cluster.set_auth_mode("require").await;
    let credential = cluster.claim_command(&cluster.admin, response.ok()["results"].ids()[0]).await.credential;

    cluster.revoke(&ann).await;

    cluster.submit_as(&credential, r#"{"shell":"true","queue":"prod"}"#).await;
    cluster.end().await;
}

#[tokio::test]
async fn job_credential_with_other_key_or_for_function_is_rejected() {
    let cluster = SecuredCluster::start(1).await;
    let command = cluster.start_command(&cluster.admin).await;
    let function = cluster.submit_as(&cluster.admin, r#"{"kind":"x"}"#).await;

    let with_other_key = SigningKey::draw().sign(command.credential.id());
    let for_function = cluster.claim_command(&cluster.admin, function).await.credential;

    for credential in [with_other_key, for_function] {
        assert_eq!(cluster.get_as(&credential, "/v1/jobs").await.error_details()["reason"], "lease_ended");
    }
    cluster.end().await;
}

#[tokio::test]
async fn job_credential_after_leader_change_works_on_every_node() {
    let mut cluster = SecuredCluster::start(3).await;
    let credential = cluster.start_command(&cluster.admin).await.credential;
    let old_leader = cluster.leader();

    cluster.halt(old_leader).await;

    for at in (0..3).filter(|at| *at != old_leader) {
        let submits =
            async || cluster.request_at(at, &credential, Method::POST, "/v1/jobs", COMMAND).await.status == 200;
        cluster.until("the credential to submit", submits).await;
    }
    cluster.end().await;
}

/// A node can admit a write just before the lease ends.
#[tokio::test]
async fn apply_after_lease_rejects_job_credential_in_every_mode() {
    let cluster = SecuredCluster::start(1).await;
    let command = cluster.start_command(&cluster.admin).await;
    let waiting = cluster.submit_as(&cluster.admin, COMMAND).await;
    cluster.finish_command(&command, &[]).await;

    for mode in ["require", "observe", "off"] {
        cluster.set_auth_mode(mode).await;
        let hold = Command::Hold { ids: vec![JobId(waiting)], reason: None };
        cluster.propose(Command::As(command.credential.id().into(), Box::new(hold))).await;

        assert_eq!(cluster.get_as(&cluster.admin, &format!("/v1/jobs/{waiting}")).await.ok()["status"], "queued");
    }
    cluster.end().await;
}
