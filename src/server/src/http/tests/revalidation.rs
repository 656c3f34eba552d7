//! Streams and long polls terminate when the client loses the permissions with which they started.

use raftq_common::token::Secret;
use tokio::net::TcpStream;

use super::*;

const BUILD_JOB: &str = r#"{"kind":"x","queue":"build"}"#;
const SECRET_JOB: &str = r#"{"kind":"x","queue":"secret"}"#;

/// Opens a stream and returns it with the data received so far.
async fn open(cluster: &SecuredCluster, path: &str, token: Option<&Secret>) -> (TcpStream, String) {
    let authorization = token.map_or_default(|token| format!("authorization: {}\r\n", bearer(token)));
    let request = format!("GET {path} HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n{authorization}\r\n");

    let mut stream = cluster.connect(0).await;
    let received = read_response(&mut stream, &request).await;
    assert!(received.starts_with("HTTP/1.1 200"), "{received}");
    (stream, received)
}

async fn open_events(cluster: &SecuredCluster, token: Option<&Secret>) -> TcpStream {
    open(cluster, "/v1/events", token).await.0
}

/// Reads the events from the start of the log, up to the first event of job 2.
async fn read_events_until_second_job(cluster: &SecuredCluster, token: &Secret) -> String {
    let (mut stream, mut received) = open(cluster, "/v1/events?from=0.0", Some(token)).await;
    while !received.contains(r#"{"job":2,"#) {
        received += &read_response(&mut stream, "").await;
    }
    received
}

fn hourly_schedule(spec: &str) -> String {
    format!(r#"{{"every_ms":3600000,"spec":{spec}}}"#)
}

#[tokio::test]
async fn requiring_tokens_ends_requests_from_observe_mode() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("reader", &["read"], &["build"]).await;
    cluster.set_auth_mode("observe").await;
    cluster.until("the observe mode", async || cluster.get(0, "/v1/stats").await.status == 200).await;
    let anonymous_stream = open_events(&cluster, None).await;
    let scoped_stream = open_events(&cluster, Some(&reader)).await;

    let require_tokens_and_submit = async {
        cluster.set_auth_mode("require").await;
        cluster.submit_as(&cluster.admin, SECRET_JOB).await;
    };
    let (poll, ()) = tokio::join!(cluster.get(0, "/v1/jobs?queue=secret&wait_ms=60000"), require_tokens_and_submit);

    assert!(poll.status == 401 || poll.json()["jobs"] == json!([]), "{}", poll.text);
    assert_lacks(&read_to_close(anonymous_stream).await, "posted");
    assert_lacks(&read_to_close(scoped_stream).await, "posted");
    cluster.end().await;
}

/// The jobs in the other queue wake the poll, which then pauses before it reads again.
#[tokio::test]
async fn poll_reveals_nothing_after_revocation_between_two_reads() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("reader", &["read"], &[]).await;
    cluster.get_as(&reader, "/v1/demand").await.ok();

    let revoke_and_submit = async {
        for _ in 0..3 {
            cluster.submit_as(&cluster.admin, r#"{"kind":"x","queue":"other"}"#).await;
        }
        cluster.revoke(&reader).await;
        cluster.submit_as(&cluster.admin, SECRET_JOB).await;
    };
    let (poll, ()) = tokio::join!(cluster.get_as(&reader, "/v1/demand?queues=secret&wait_ms=60000"), revoke_and_submit);

    assert!(poll.status == 401 || poll.json()["demand"] == json!([]), "{}", poll.text);
    cluster.end().await;
}

#[tokio::test]
async fn stream_ends_on_token_expiry() {
    let cluster = SecuredCluster::start(1).await;
    let expiring = Secret::draw();
    let mut request = token_request(&expiring, "short", &["read"], &[]);
    request["expires_at"] = (Clock::system().wall_ms() + 1_500).into();
    cluster.create_token(&request).await;

    let stream = open_events(&cluster, Some(&expiring)).await;
    read_to_close(stream).await;

    cluster.get_as(&expiring, "/v1/stats").await.assert_status(401);
    cluster.end().await;
}

#[tokio::test]
async fn stream_ends_on_permission_change() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("reader", &["read"], &[]).await;
    let stream = open_events(&cluster, Some(&reader)).await;

    let path = format!("/v1/tokens/{}", reader.id());
    cluster.request(&cluster.admin, Method::PATCH, &path, r#"{"queues":["build"]}"#).await.ok();
    cluster.submit_as(&cluster.admin, SECRET_JOB).await;

    assert_lacks(&read_to_close(stream).await, "posted");
    let auth = cluster.get_as(&reader, "/v1/auth").await.ok();
    assert_eq!(auth["you"]["queues"], json!(["build"]));
    assert_eq!(auth["you"]["roles"], json!(["read"]));
    cluster.end().await;
}

/// A command that writes nothing must not keep the stream open.
#[tokio::test]
async fn output_is_followed_as_long_as_the_token_is_valid() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("reader", &["read"], &[]).await;
    cluster.submit_as(&cluster.admin, SECRET_JOB).await;
    let claim = r#"{"worker":{"id":"w"},"queues":["secret"],"start":true}"#;
    let id = cluster.post_as(&cluster.admin, "/v1/claim", claim).await.ok()["jobs"][0]["job"]["id"].number();
    let (stream, _) = open(&cluster, &format!("/v1/jobs/{id}/output/stdout?follow=true"), Some(&reader)).await;

    cluster.revoke(&reader).await;

    read_to_close(stream).await;
    cluster.end().await;
}

/// The scope also applies to events from before the stream was opened.
#[tokio::test]
async fn stream_includes_only_events_in_scope() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("reader", &["read"], &["build"]).await;
    cluster.submit_as(&cluster.admin, SECRET_JOB).await;
    cluster.put_as(&cluster.admin, "/v1/schedules/hidden", &hourly_schedule(SECRET_JOB)).await.ok();
    cluster.submit_as(&cluster.admin, BUILD_JOB).await;

    let all_events = read_events_until_second_job(&cluster, &cluster.admin).await;
    let scoped_events = read_events_until_second_job(&cluster, &reader).await;

    for out_of_scope in [r#"{"job":1,"#, r#"{"schedule":"hidden","#] {
        assert_contains(&all_events, out_of_scope);
        assert_lacks(&scoped_events, out_of_scope);
    }
    cluster.end().await;
}

#[tokio::test]
async fn scoped_stream_includes_deletion_events() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("reader", &["read"], &["build"]).await;
    cluster.submit_as(&cluster.admin, BUILD_JOB).await;
    cluster.request(&cluster.admin, Method::DELETE, "/v1/jobs/1", "").await.ok();
    cluster.put_as(&cluster.admin, "/v1/schedules/hourly", &hourly_schedule(BUILD_JOB)).await.ok();
    cluster.request(&cluster.admin, Method::DELETE, "/v1/schedules/hourly", "").await.ok();
    cluster.submit_as(&cluster.admin, BUILD_JOB).await;

    let received = read_events_until_second_job(&cluster, &reader).await;

    assert_eq!(event_types(&received)[..5], ["posted", "removed", "schedule_defined", "schedule_removed", "posted"]);
    cluster.end().await;
}

#[tokio::test]
async fn wait_reveals_nothing_after_job_leaves_scope() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("reader", &["read"], &["build"]).await;
    let id = cluster.submit_as(&cluster.admin, BUILD_JOB).await;
    let job_path = format!("/v1/jobs/{id}");
    let version = cluster.get_as(&reader, &job_path).await.ok()["version"].number();
    let wait_path = format!("{job_path}/wait?since={version}");

    let move_job = async {
        cluster.wait_for_metric_as_admin("raftq_waiting_for_jobs 1").await;
        cluster.request(&cluster.admin, Method::PATCH, &job_path, r#"{"queue":"secret"}"#).await.ok();
    };
    let (response, ()) = tokio::join!(cluster.get_as(&reader, &wait_path), move_job);

    response.assert_status(404);
    response.assert_lacks("secret");
    cluster.end().await;
}
