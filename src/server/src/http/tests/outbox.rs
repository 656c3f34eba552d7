//! The routes of relays and of the callers that wait for their rows.

use super::*;

const RELAY: &str = "/v1/relays/shop";
const HOUR_MS: u64 = 3_600_000;

fn row(number: u32, spec: &str, age_ms: u64) -> Value {
    json!({ "id": format!("{number:032x}"), "spec": spec, "age_ms": age_ms })
}

fn row_path(number: u32) -> String {
    format!("/v1/outbox/00000000-0000-0000-0000-{number:012x}")
}

#[tokio::test]
async fn relay_rejects_only_the_invalid_rows_and_wakes_their_callers() {
    let cluster = TestCluster::formed(1).await;
    let version = cluster.post_json(RELAY, &json!({})).await.ok()["version"].take();
    assert_eq!(cluster.get(0, &row_path(1)).await.ok(), json!({}));

    let deep = format!(r#"{{"kind": "x", "args": {}{}}}"#, "[".repeat(5_000), "]".repeat(5_000));
    let specs = [r#"{"kind": "x"}"#, "[]", r#"{"jobs": [{"kind": "x"}]}"#, r#"{"kind": "x", "delay": 1}"#, &deep];
    let rows: Vec<Value> = (1..).zip(specs).map(|(number, spec)| row(number, spec, 0)).collect();
    let waits = [1, 4].map(|number| format!("{}?wait_ms=60000", row_path(number)));
    let round = json!({ "version": version, "rows": rows });
    let (accepted, rejected, relayed) =
        tokio::join!(cluster.get(0, &waits[0]), cluster.get(0, &waits[1]), cluster.post_json(RELAY, &round));

    assert_eq!(relayed.ok()["submitted"], json!([rows[0]["id"]]));
    assert_eq!(relayed.ok()["rejected"].items().len(), 4);
    assert_eq!(accepted.ok(), json!({ "job": 1 }));
    assert_eq!(rejected.ok()["error"]["details"]["field"], "delay");
    cluster.end().await;
}

#[tokio::test]
async fn relay_counts_delay_from_the_call() {
    let cluster = TestCluster::formed(1).await;
    let version = cluster.post_json(RELAY, &json!({})).await.ok()["version"].take();
    let spec = json!({ "kind": "x", "delay_ms": HOUR_MS }).to_string();
    let rows = [row(1, &spec, 0), row(2, &spec, HOUR_MS)];
    cluster.post_json(RELAY, &json!({ "version": version, "rows": rows })).await.ok();

    let [fresh, old] = [cluster.job(1).await, cluster.job(2).await].map(|job| job["ready_at"].number());
    assert_eq!(fresh - old, HOUR_MS);
    cluster.end().await;
}

#[tokio::test]
async fn relay_has_the_rights_of_its_token_and_hides_its_rows_from_other_users() {
    let cluster = SecuredCluster::start(1).await;
    let shop = cluster.token("shop", &["submit"], &["mail"]).await;
    let other = cluster.token("other", &["submit"], &[]).await;
    let version = cluster.post_as(&shop, RELAY, "{}").await.ok()["version"].take();
    let rows = [row(1, r#"{"kind": "x", "queue": "mail"}"#, 0), row(2, r#"{"kind": "x"}"#, 0)];

    let relayed = cluster.post_json_as(&shop, RELAY, &json!({ "version": version, "rows": rows })).await.ok();

    assert_eq!(relayed["rejected"][0]["error"]["code"], "forbidden");
    assert_eq!(cluster.get_as(&shop, &row_path(1)).await.ok(), json!({ "job": 1 }));
    assert_eq!(cluster.get_as(&shop, "/v1/jobs/1").await.ok()["submitted_by"], "shop");
    cluster.get_as(&other, &row_path(2)).await.assert_error(403, "forbidden");
    cluster.post_as(&other, RELAY, "{}").await.assert_error(409, "conflict");
    cluster.request(&other, Method::DELETE, RELAY, "").await.assert_error(409, "conflict");
    cluster.request(&shop, Method::DELETE, RELAY, "").await.ok();
    cluster.request(&shop, Method::DELETE, RELAY, "").await.assert_error(404, "not_found");
    cluster.end().await;
}
