//! Deleting jobs in bulk and by policy.

use super::*;

/// More than two chunks.
const CHAIN_LENGTH: u64 = 2_100;

/// Submits a chain in which each job depends on the job `step` positions away, and returns the IDs.
async fn submit_chain(cluster: &TestCluster, step: i64) -> Vec<u64> {
    let spec = |index: i64| {
        let mut spec = json!({ "kind": "x", "queue": "q", "groups": ["g"], "as": format!("j{index}") });
        if (0..CHAIN_LENGTH as i64).contains(&(index + step)) {
            spec["depends"] = json!([[format!("@j{}", index + step), ["success"]]]);
        }
        spec
    };
    cluster.submit_all((0..CHAIN_LENGTH as i64).map(spec)).await
}

/// Follows the cursor to the end, sends each call twice under its key, and returns the number of deleted jobs.
async fn delete_all(cluster: &TestCluster, mut request: Value) -> u64 {
    let mut deleted = 0;
    loop {
        let key = rand::random::<u64>().to_string();
        let response = cluster.post_twice("/v1/jobs/bulk", &key, &request.to_string()).await;
        assert_eq!(response["refused"], 0, "{}", response["refusals"][0]);

        deleted += response["changed"].number();
        if response["next"].is_null() {
            return deleted;
        }
        request["after"] = response["next"].clone();
    }
}

async fn cluster_with_seven_jobs() -> TestCluster {
    let cluster = TestCluster::formed(1).await;
    for _ in 0..7 {
        cluster.submit(r#"{"kind": "x"}"#).await;
    }
    cluster
}

async fn remaining_ids(cluster: &TestCluster) -> Value {
    cluster.get(0, "/v1/jobs?fields=id").await.ok()["jobs"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_delete_of_a_long_chain_deletes_every_job() {
    let cluster = TestCluster::formed(1).await;

    for (step, field) in [(-1, "queue"), (-1, "group"), (-1, "ids"), (1, "queue"), (1, "ids")] {
        let ids = submit_chain(&cluster, step).await;
        let select = match field {
            "queue" => json!({ "queue": "q" }),
            "group" => json!({ "group": "g" }),
            _ => json!({ "ids": ids }),
        };

        let deleted = delete_all(&cluster, json!({ "do": "delete", "select": select })).await;

        assert_eq!(deleted, CHAIN_LENGTH, "step {step}, by {field}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_delete_after_id_keeps_earlier_jobs() {
    let cluster = cluster_with_seven_jobs().await;

    let deleted = delete_all(&cluster, json!({ "do": "delete", "select": {}, "after": "2", "limit": 2 })).await;

    assert_eq!(deleted, 5);
    assert_eq!(remaining_ids(&cluster).await, json!([{ "id": 1 }, { "id": 2 }]));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_delete_with_limit_deletes_oldest_jobs() {
    let cluster = cluster_with_seven_jobs().await;

    let oldest = cluster.bulk(&json!({ "do": "delete", "select": {}, "limit": 2 })).await;
    assert_eq!(oldest["next"], "2");

    // A cursor from a call without a limit keeps its direction.
    let newest = cluster.bulk(&json!({ "do": "delete", "select": {}, "limit": 2, "after": "0..7" })).await;
    assert_eq!(newest["next"], "0..5");

    assert_eq!(remaining_ids(&cluster).await, json!([{ "id": 3 }, { "id": 4 }, { "id": 7 }]));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn set_delete_age_below_the_archive_age_lowers_it_and_reports_that() {
    let cluster = TestCluster::formed(1).await;
    let lowered = Some("archive_age_lowered");
    let delayed = Some("deletion_delayed");

    // Each change starts from the policy that the previous change left.
    for (change, archive_after_ms, notice) in [
        (json!({ "delete_after_ms": 5000 }), Some(5000), lowered),
        (json!({ "delete_after_ms": 6000 }), Some(5000), None),
        (json!({ "archive_after_ms": 9000, "delete_after_ms": 7000 }), Some(7000), lowered),
        (json!({ "archive_after_ms": 9000 }), Some(9000), delayed),
        (json!({ "live_jobs_max": 10 }), Some(9000), None),
        (json!({ "archive_after_ms": null }), None, delayed),
        (json!({ "delete_after_ms": null }), None, None),
        (json!({ "delete_after_ms": 8000 }), Some(8000), lowered),
    ] {
        let response = cluster.put_json("/v1/policy", &change).await.ok();

        assert_eq!(response["notice"]["code"].as_str(), notice, "{change}");
        assert_eq!(cluster.get(0, "/v1/policy").await.ok()["archive_after_ms"].as_u64(), archive_after_ms, "{change}");
    }

    // The error names the field that the client set, and not the archive age that is derived from it.
    let too_long = json!({ "archive_after_ms": null, "delete_after_ms": 999_999_999_999_u64 });
    cluster.put_json("/v1/policy", &too_long).await.assert_invalid("delete_after_ms");
    cluster.end().await;
}
