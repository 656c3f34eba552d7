//! Tests the client against nodes with scripted responses.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use serde_json::{Value, json};
use tokio::{net::TcpListener, time::Instant};

use crate::{
    Call, Client, ClientError, Method, NewJob, Options,
    mock_node::{LATER, MockNode, ScriptedReply, client, client_of},
};

fn write(within: Duration) -> Call {
    Call::write(Method::POST, "/v1/jobs", &json!({ "sleep": 1 }), Instant::now() + within).unwrap()
}

fn read(within: Duration) -> Call {
    Call::read("/v1/jobs/17", Instant::now() + within)
}

fn refusal(code: &str) -> Value {
    json!({ "error": { "code": code, "message": "as scripted", "details": {} } })
}

const SOON: Duration = Duration::from_millis(400);

/// An address on which no program listens.
async fn nobody() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    listener.local_addr().unwrap().to_string()
}

#[tokio::test]
async fn wait_for_many_jobs_shares_one_request_and_outlasts_outage() {
    let jobs = json!([{ "id": 1, "status": "success", "outcome": { "result": 7 } }, { "id": 2, "missing": true }]);
    let timeout = json!({ "error": { "code": "timeout", "message": "as scripted", "details": { "waited": true } } });
    let script = [(504, timeout), (200, json!({ "jobs": jobs }))];
    let node = MockNode::start(script.map(|(status, body)| ScriptedReply::Respond(status, body))).await;
    let client = client(&[&node]);
    let [done, deleted] = [1, 2].map(|id| client.job::<u8>(raftq_api::JobId(id)));

    let (first, again, deleted) = tokio::join!(done.wait(), done.wait(), deleted.wait());

    assert_eq!(first.unwrap(), 7);
    assert_eq!(again.unwrap(), 7);
    assert!(matches!(deleted, Err(crate::WaitError::Client(error)) if error.code() == Some("not_found")));
    assert_eq!(
        node.received_requests().iter().map(|request| request.line.contains("ids=1%2C2&")).collect::<Vec<_>>(),
        [true; 2]
    );
}

#[tokio::test]
async fn oversized_response_ends_the_call_without_a_retry() {
    let node = MockNode::start_with(|_| ScriptedReply::Oversized).await;
    let client = client(&[&node]);

    let read = client.call(read(LATER)).await;
    let write = client.call(write(LATER)).await;

    assert!(matches!(read, Err(ClientError::Protocol { .. })), "{:?}", read.err());
    assert!(matches!(write, Err(ClientError::OutcomeUnknown { .. })), "{:?}", write.err());
    assert_eq!(node.received_requests().len(), 2);
}

#[tokio::test]
async fn redirect_is_followed_with_the_same_key_and_remembered() {
    let leader = MockNode::start([
        ScriptedReply::Respond(200, json!({ "n": 1 })),
        ScriptedReply::Respond(200, json!({ "n": 2 })),
    ])
    .await;
    let follower = MockNode::start([ScriptedReply::Redirect(leader.address.clone())]).await;
    let client = client(&[&follower]);

    client.call(write(LATER)).await.unwrap();
    let second: Value = client.call(write(LATER)).await.unwrap().json().unwrap();

    assert_eq!(second, json!({ "n": 2 }));
    assert_eq!(follower.received_requests().len(), 1);
    assert_eq!(leader.received_requests().len(), 2);
    assert_eq!(follower.keys()[0], leader.keys()[0]);
    assert_eq!(follower.received_requests()[0].body, leader.received_requests()[0].body);
    assert_ne!(leader.keys()[0], leader.keys()[1]);
}

/// Simulates a load balancer in front of nodes whose own addresses are on a private network.
#[tokio::test]
async fn unreachable_leader_causes_forwarding() {
    let leader = nobody().await;
    let answer = |n: u32| ScriptedReply::Respond(200, json!({ "n": n }));
    let redirect = || ScriptedReply::Redirect(leader.clone());
    let balancer = MockNode::start([redirect(), redirect(), answer(1), redirect(), answer(2)]).await;
    let client = client(&[&balancer]);

    for expected in [1, 2] {
        let response: Value = client.call(write(LATER)).await.unwrap().json().unwrap();
        assert_eq!(response, json!({ "n": expected }));
    }

    let forwards: Vec<_> = balancer.received_requests().into_iter().map(|received| received.forward).collect();
    let forwarded = Some("1".to_owned());
    assert_eq!(forwards, [None, None, forwarded.clone(), None, forwarded]);
    assert_eq!(balancer.keys()[0], balancer.keys()[2], "it is one write");
}

#[tokio::test]
async fn leader_in_error_details_is_followed() {
    let leader = MockNode::start([ScriptedReply::Respond(200, json!({}))]).await;
    let details = json!({ "leader": { "id": 2, "api": leader.address } });
    let busy = json!({ "error": { "code": "no_leader", "message": "not me", "details": details } });
    let follower = MockNode::start([ScriptedReply::Respond(503, busy)]).await;
    client(&[&follower]).call(write(LATER)).await.unwrap();
    assert_eq!(leader.received_requests().len(), 1);
}

#[tokio::test]
async fn no_leader_is_retried_until_election() {
    let node = MockNode::start([
        ScriptedReply::Respond(503, refusal("no_leader")),
        ScriptedReply::Respond(503, refusal("no_leader")),
        ScriptedReply::Respond(200, json!({ "ok": true })),
    ])
    .await;
    client(&[&node]).call(write(LATER)).await.unwrap();
    let keys = node.keys();
    assert_eq!(keys.len(), 3);
    assert!(keys.iter().all(|key| *key == keys[0]));
}

#[tokio::test]
async fn busy_is_retried_until_deadline() {
    let calm =
        MockNode::start([ScriptedReply::Respond(429, refusal("busy")), ScriptedReply::Respond(200, json!({}))]).await;
    client(&[&calm]).call(write(LATER)).await.unwrap();
    let busy = MockNode::start((0..100).map(|_| ScriptedReply::Respond(429, refusal("busy")))).await;
    let error = client(&[&busy]).call(write(SOON)).await.unwrap_err();
    assert_eq!(error.code(), Some("busy"));
}

#[tokio::test]
async fn dropped_connection_retries_same_key_on_next_node() {
    let first = MockNode::start([ScriptedReply::Drop]).await;
    let second = MockNode::start([ScriptedReply::Respond(200, json!({}))]).await;
    client(&[&first, &second]).call(write(LATER)).await.unwrap();
    assert_eq!(first.received_requests(), second.received_requests());
}

#[tokio::test]
async fn unresponsive_node_fails_over_to_next() {
    let first = MockNode::start([ScriptedReply::Hang]).await;
    // While the first node is silent, the client also asks the second node for the leader.
    let second = MockNode::start((0..1000).map(|_| ScriptedReply::Respond(200, json!({})))).await;
    let options = Options { attempt: SOON, ..patient_options(&[&first, &second]) };
    Client::new(options).unwrap().call(read(LATER)).await.unwrap();
    let unanswered = &first.received_requests()[0];
    assert!(
        second.received_requests().iter().any(|request| request.line == unanswered.line),
        "{:?}",
        second.received_requests()
    );
}

#[tokio::test]
async fn frozen_leader_is_abandoned_when_new_leader_is_reported() {
    let leader = MockNode::start([ScriptedReply::Respond(200, json!({}))]).await;
    let frozen = MockNode::start([ScriptedReply::Hang]).await;
    let witness =
        MockNode::start([ScriptedReply::Respond(200, json!({ "leader": { "id": 2, "api": leader.address } }))]).await;
    let patient = Options { attempt: LATER, ..Options::new(vec![frozen.address.clone(), witness.address.clone()]) };
    let client = Client::new(patient).unwrap();
    client.call(write(LATER)).await.unwrap();
    assert_eq!(frozen.received_requests(), leader.received_requests());
}

#[tokio::test]
async fn unknown_outcome_is_retried_until_resolved() {
    let node = MockNode::start([
        ScriptedReply::Respond(504, refusal("outcome_unknown")),
        ScriptedReply::Respond(500, refusal("internal")),
        ScriptedReply::Respond(200, json!({ "results": [] })),
    ])
    .await;
    client(&[&node]).call(write(LATER)).await.unwrap();
    let keys = node.keys();
    assert_eq!(keys.len(), 3, "{keys:?}");
    assert!(keys.iter().all(|key| *key == keys[0]), "{keys:?}");
}

#[tokio::test]
async fn read_after_internal_error_uses_the_next_node() {
    let failing = MockNode::start([
        ScriptedReply::Respond(500, refusal("internal")),
        ScriptedReply::Respond(500, refusal("internal")),
    ])
    .await;
    let healthy =
        MockNode::start([ScriptedReply::Respond(200, json!({})), ScriptedReply::Respond(200, json!({}))]).await;
    let patient = || Client::new(patient_options(&[&failing, &healthy])).unwrap();
    let read = || Call::read("/v1/cluster/backup", Instant::now() + LATER).waiting(LATER);

    patient().call(read()).await.expect("the second node responds");
    patient().download(read()).await.expect("the second node responds");

    assert_eq!(failing.received_requests().len(), 2);
    assert_eq!(healthy.received_requests().len(), 2);
}

#[tokio::test]
async fn read_with_internal_error_on_every_node_reports_it() {
    let first = MockNode::start([ScriptedReply::Respond(500, refusal("internal"))]).await;
    let second = MockNode::start([ScriptedReply::Respond(500, refusal("internal"))]).await;
    let client = Client::new(patient_options(&[&first, &second])).unwrap();
    let read = Call::read("/v1/jobs", Instant::now() + LATER).waiting(LATER);
    assert_eq!(client.call(read).await.expect_err("both fail").code(), Some("internal"));
    assert_eq!(first.received_requests().len(), 1);
    assert_eq!(second.received_requests().len(), 1);
}

fn patient_options(nodes: &[&MockNode]) -> Options {
    Options { attempt: LATER, ..Options::new(nodes.iter().map(|node| node.address.clone()).collect()) }
}

#[tokio::test]
async fn write_without_response_has_unknown_outcome() {
    let node = MockNode::start((0..100).map(|_| ScriptedReply::Drop)).await;
    let error = client(&[&node]).call(write(SOON)).await.expect_err("no answer");
    let ClientError::OutcomeUnknown { key, .. } = &error else { panic!("{error:?}") };
    assert_eq!(*key, node.keys()[0]);
}

#[tokio::test]
async fn unknown_outcome_persists_after_no_leader() {
    let script =
        std::iter::once(ScriptedReply::Drop).chain((0..100).map(|_| ScriptedReply::Respond(503, refusal("no_leader"))));
    let node = MockNode::start(script).await;
    let error = client(&[&node]).call(write(SOON)).await.expect_err("no answer");
    assert!(matches!(error, ClientError::OutcomeUnknown { .. }), "{error:?}");
}

#[tokio::test]
async fn node_rejection_does_not_resolve_earlier_write() {
    for (status, code, is_settled) in [
        (507, "no_space", false),
        (401, "unauthorized", false),
        (403, "forbidden", false),
        (400, "invalid", false),
        (409, "key_expired", false),
        (404, "not_found", false),
        (409, "conflict", true),
        (503, "drained", true),
    ] {
        let node = MockNode::start([
            ScriptedReply::Drop,
            ScriptedReply::Respond(status, refusal(code)),
            ScriptedReply::Respond(status, refusal(code)),
        ])
        .await;
        let client = client(&[&node]);

        let error = client.call(write(LATER)).await.unwrap_err();
        if is_settled {
            assert_eq!(error.code(), Some(code));
        } else {
            assert!(matches!(error, ClientError::OutcomeUnknown { .. }), "{code}: {error:?}");
        }

        let again = client.call(write(LATER)).await.unwrap_err();
        assert_eq!(again.code(), Some(code), "nothing was sent before this one");
    }
}

#[tokio::test]
async fn non_raftq_response_does_not_resolve_earlier_write() {
    let node = MockNode::start([ScriptedReply::Drop, ScriptedReply::Respond(404, json!("not found"))]).await;
    let error = client(&[&node]).call(write(LATER)).await.expect_err("no raftq");
    assert!(matches!(error, ClientError::OutcomeUnknown { .. }), "{error:?}");
}

#[tokio::test]
async fn write_is_retried_after_bad_gateway() {
    let node =
        MockNode::start([ScriptedReply::Respond(502, json!("bad gateway")), ScriptedReply::Respond(200, json!({}))])
            .await;
    client(&[&node]).call(write(LATER)).await.unwrap();
    let keys = node.keys();
    assert_eq!(keys.len(), 2, "{keys:?}");
    assert_eq!(keys[0], keys[1]);
}

#[tokio::test]
async fn token_expiry_is_reported_only_if_all_nodes_agree() {
    let ended = || {
        let error = json!({ "code": "unauthorized", "message": "it ended", "details": { "reason": "expired" } });
        ScriptedReply::Respond(401, json!({ "error": error }))
    };

    let wrong = MockNode::start([ended(), ended()]).await;
    let right = MockNode::start([ScriptedReply::Respond(200, json!({}))]).await;
    client(&[&wrong, &right]).call(write(LATER)).await.expect("the other node's clock is right");

    let other = MockNode::start([ended()]).await;
    let error = client(&[&wrong, &other]).call(write(LATER)).await.expect_err("all say it");
    assert_eq!(error.code(), Some("unauthorized"));
}

#[tokio::test]
async fn detached_client_failover_does_not_affect_original() {
    let answer = || ScriptedReply::Respond(200, json!({}));
    let first = MockNode::start([ScriptedReply::Hang, answer()]).await;
    let second = MockNode::start([answer()]).await;
    let client = client(&[&first, &second]);

    let apart = client.detached(Duration::from_millis(80)).expect("the same nodes");
    apart.prefer(&first.address);
    apart.call(read(LATER)).await.expect("the second one answers");

    assert_eq!(apart.current(), second.address);
    assert_eq!(client.current(), first.address);

    client.call(read(LATER)).await.unwrap();
    assert_eq!(first.received_requests().len(), 2);
    assert_eq!(second.received_requests().len(), 1);
}

#[tokio::test]
async fn write_without_leader_fails_with_no_leader() {
    let node = MockNode::start((0..100).map(|_| ScriptedReply::Respond(503, refusal("no_leader")))).await;
    let error = client(&[&node]).call(write(SOON)).await.expect_err("no leader");
    assert!(matches!(error, ClientError::NoLeader { .. }), "{error:?}");
}

#[tokio::test]
async fn no_leader_error_includes_reported_problem() {
    let unformed =
        json!({ "error": { "code": "no_leader", "message": "-", "details": { "problem": "no cluster yet" } } });
    let script = std::iter::once(unformed).chain((0..100).map(|_| refusal("no_leader")));
    let node = MockNode::start(script.map(|body| ScriptedReply::Respond(503, body))).await;
    let error = client(&[&node]).call(read(SOON)).await.expect_err("no leader");
    assert_eq!(error.to_string(), format!("no leader among {}: no cluster yet", node.address));
}

#[tokio::test]
async fn minority_reports_no_leader_although_others_are_down() {
    let alone = MockNode::start((0..100).map(|_| ScriptedReply::Respond(503, refusal("no_leader")))).await;
    let client = client_of(vec![nobody().await, alone.address.clone(), nobody().await]);
    let error = client.call(write(SOON)).await.expect_err("no leader");
    assert!(matches!(error, ClientError::NoLeader { .. }), "{error:?}");
}

#[tokio::test]
async fn read_without_response_times_out() {
    let node = MockNode::start((0..100).map(|_| ScriptedReply::Respond(504, refusal("timeout")))).await;
    let error = client(&[&node]).call(read(SOON)).await.expect_err("no answer");
    assert!(matches!(error, ClientError::Timeout { .. }), "{error:?}");
}

#[tokio::test]
async fn unreachable_servers_fail_fast_and_are_listed() {
    let servers = vec![nobody().await, nobody().await];
    let client = client_of(servers.clone());
    // The deadline cannot expire during the test, so only failing fast ends the call.
    let calling = tokio::time::timeout(LATER, client.call(write(Duration::from_secs(3600))));
    let error = calling.await.expect("the client fails fast").expect_err("no server is listening");
    assert!(matches!(error, ClientError::Unreachable { .. }), "{error:?}");
    assert!(servers.iter().all(|server| error.to_string().contains(server)), "{error}");
}

#[tokio::test]
async fn read_from_slow_node_among_refusing_addresses_does_not_fail_fast() {
    let script = [ScriptedReply::Hang].into_iter().chain((0..100).map(|_| ScriptedReply::Respond(200, json!({}))));
    let slow = MockNode::start(script).await;
    let servers = vec![slow.address.clone(), nobody().await];
    let options = Options { attempt: SOON, patience: Duration::ZERO, ..Options::new(servers) };
    Client::new(options).unwrap().call(read(LATER * 6)).await.expect("the node recovers");
}

#[tokio::test]
async fn dead_node_in_the_list_is_skipped() {
    let alive = MockNode::start([ScriptedReply::Respond(200, json!({}))]).await;
    client_of(vec![nobody().await, alive.address.clone()]).call(write(LATER)).await.unwrap();
}

#[tokio::test]
async fn rejection_returns_code_without_retry() {
    let node = MockNode::start([ScriptedReply::Respond(503, refusal("drained"))]).await;
    let error = client(&[&node]).call(write(LATER)).await.unwrap_err();
    assert_eq!(error.code(), Some("drained"));
    assert_eq!(error.to_string().as_str(), "as scripted");
    assert_eq!(node.received_requests().len(), 1);
}

#[tokio::test]
async fn non_raftq_response_is_protocol_error() {
    let node = MockNode::start([ScriptedReply::Respond(404, json!("not found"))]).await;
    let error = client(&[&node]).call(read(LATER)).await.expect_err("no raftq");
    assert!(matches!(error, ClientError::Protocol { .. }), "{error:?}");
}

#[tokio::test]
async fn read_and_download_after_gateway_errors_are_retried() {
    let errors = || [502, 503, 504].map(|status| ScriptedReply::Respond(status, json!("gateway")));
    let success = || [ScriptedReply::Respond(200, json!({}))];
    let node = MockNode::start(errors().into_iter().chain(success()).chain(errors()).chain(success())).await;
    let client = Client::new(Options { patience: LATER, ..patient_options(&[&node]) }).unwrap();
    client.call(read(LATER)).await.unwrap();
    client.download(read(LATER)).await.unwrap();
    assert_eq!(node.received_requests().len(), 8);
}

#[tokio::test]
async fn foreign_response_with_unreachable_learned_member_is_protocol_error() {
    let proxy = MockNode::start((0..2).map(|_| ScriptedReply::Respond(404, json!("not found")))).await;
    let client = Client::new(Options { patience: LATER, ..patient_options(&[&proxy]) }).unwrap();
    client.copy_nodes_from(&client_of(vec![nobody().await]));
    let error = client.call(write(LATER)).await.expect_err("no raftq");
    assert!(matches!(error, ClientError::Protocol { .. }), "{error:?}");
    assert_eq!(proxy.received_requests().len(), 2);
}

#[tokio::test]
async fn write_with_foreign_server_error_has_unknown_outcome() {
    let proxy = MockNode::start([ScriptedReply::Respond(500, json!("error"))]).await;
    let error = client(&[&proxy]).call(write(LATER)).await.expect_err("no raftq");
    assert!(matches!(error, ClientError::OutcomeUnknown { .. }), "{error:?}");
}

#[tokio::test]
async fn upload_through_failing_proxy_reports_unknown_outcome_or_size() {
    let proxy = MockNode::start([502, 413].map(|status| ScriptedReply::Respond(status, json!("proxy")))).await;
    let client = client(&[&proxy]);
    let upload = || client.upload("/v1/cluster/restore", 0, futures::stream::empty(), Instant::now() + LATER);
    assert!(matches!(upload().await, Err(ClientError::OutcomeUnknown { .. })));
    assert_eq!(upload().await.unwrap_err().code(), Some("too_large"));
}

#[tokio::test]
async fn redirect_loop_backs_off() {
    let second_address = Arc::new(OnceLock::<String>::new());
    let target = Arc::clone(&second_address);
    let first = MockNode::start_with(move |_| ScriptedReply::Redirect(target.get().unwrap().clone())).await;
    let second = MockNode::start((0..1000).map(|_| ScriptedReply::Redirect(first.address.clone()))).await;
    second_address.set(second.address.clone()).unwrap();

    client(&[&first, &second]).call(read(SOON)).await.expect_err("no leader");

    assert!(first.received_requests().len() < 100, "{} requests", first.received_requests().len());
}

#[tokio::test]
async fn concurrent_submissions_share_one_request_and_get_their_own_results() {
    let node = MockNode::start([ScriptedReply::Respond(200, json!({ "results": [{ "id": 7 }, { "id": 8 }] }))]).await;
    let client = client(&[&node]);

    let submit = |kind| client.submit_job(NewJob::of_kind(kind, &())).into_future();
    let jobs = futures::future::join_all([submit("first"), submit("second")]).await;

    assert_eq!(jobs.into_iter().map(|job| job.unwrap().id().0).collect::<Vec<_>>(), [7, 8]);
    assert_eq!(node.received_requests().len(), 1);
}
