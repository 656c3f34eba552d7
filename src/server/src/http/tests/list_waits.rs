//! A wait for a list ends with its first match.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn list_wait_by_any_property_returns_job_once_it_matches() {
    let cluster = TestCluster::formed(1).await;
    for (query, spec) in [
        ("", json!({})),
        ("queue=q", json!({ "queue": "q" })),
        ("name=n", json!({ "name": "n" })),
        ("group=g", json!({ "groups": ["g"] })),
        ("group=b&members=batch", json!({ "groups": ["b"] })),
        ("unique=u", json!({ "unique": "u" })),
        ("tenant=t", json!({ "tenant": "t" })),
        ("name=f&filter=priority%3D7", json!({ "name": "f", "priority": 7 })),
    ] {
        let mut spec = spec;
        spec["kind"] = json!("x");
        let id = cluster.submit(&spec.to_string()).await;

        cluster.wait_for_metric(0, "raftq_waiting_for_jobs 0").await;
        let hold = async {
            cluster.wait_for_metric(0, "raftq_waiting_for_jobs 1").await;
            cluster.post(0, &format!("/v1/jobs/{id}/hold"), "").await.ok();
        };
        let path = format!("/v1/jobs?status=buried&fields=id&wait_ms=60000&{query}");
        let (response, ()) = tokio::join!(cluster.get(0, &path), hold);
        assert_eq!(response.ok()["jobs"], json!([{ "id": id }]), "{query}");
    }
    cluster.end().await;
}
