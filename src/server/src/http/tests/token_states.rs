//! Every state of a token against every route in the table of endpoints.

use raftq_api::endpoints::{Permission, ROUTES, Route};
use raftq_common::token::Secret;
use raftq_types::access::permissions::AccessAction;

use super::*;

const HOUR_MS: u64 = 3_600_000;
const CLAIM: &str = r#"{"worker":{"id":"w"},"queues":["q"]}"#;
const REPORT: &str = r#"{"items":[]}"#;
const REPORT_AND_CLAIM: &str = r#"{"items":[],"claim":{"worker":{"id":"w"},"queues":["q"]}}"#;

/// Each route of the role `work` with a valid body, and whether an expired token can use it to finish its jobs.
const WORKER_REQUESTS: &[(&str, &str, &str, bool)] = &[
    ("POST", "/v1/leases", REPORT, true),
    ("POST", "/v1/leases", REPORT_AND_CLAIM, false),
    ("POST", "/v1/claim", CLAIM, false),
    ("PUT", "/v1/jobs/{id}/output/stdout", "", true),
    ("PUT", "/v1/jobs/{id}/output/stderr", "", true),
    ("GET", "/v1/jobs/{id}/replay", "", true),
    ("POST", "/v1/output", r#"{"chunks":[]}"#, true),
    ("GET", "/v1/jobs/{id}/inputs", "", true),
    ("GET", "/v1/schedule-names", "", true),
    ("GET", "/v1/workers/{id}/stops", "", true),
    ("DELETE", "/v1/workers/{id}/offers", "", true),
    ("PUT", "/v1/workers/{id}", r#"{"ttl_ms":60000}"#, false),
    ("POST", "/v1/workers/{id}/evict", r#"{"force":true}"#, false),
    ("DELETE", "/v1/workers/{id}", "", false),
];

#[derive(Clone, Copy, Debug)]
enum Access {
    /// Has the role `submit`.
    Submit,
    /// Has expired, and has the roles `submit` and `work`.
    FinishWork,
    None,
}

/// Returns a token in each state.
async fn tokens(cluster: &SecuredCluster) -> Vec<(&'static str, Secret, Access)> {
    let submitter = async |user: &str| cluster.token(user, &["submit"], &[]).await;

    let valid = submitter("valid").await;
    let running = cluster.start_command(&valid).await;
    let finished = cluster.start_command(&valid).await;
    cluster.finish_command(&finished, &[]).await;

    let expired = cluster.token("expired", &["submit", "work"], &[]).await;
    let of_expired = cluster.start_command(&expired).await;
    cluster.expire(&expired).await;

    let revoked = cluster.token("revoked", &["admin"], &[]).await;
    let of_revoked = cluster.start_command(&revoked).await;
    cluster.revoke(&revoked).await;

    let deleted = submitter("deleted").await;
    let of_deleted = cluster.start_command(&deleted).await;
    cluster.revoke(&deleted).await;
    cluster.request(&cluster.admin, Method::DELETE, &format!("/v1/tokens/{}", deleted.id()), "").await.ok();

    let overlapping = submitter("rotated").await;
    cluster.revoke_at(&overlapping, Clock::system().wall_ms() + HOUR_MS).await;
    let rotated = cluster.token("rotated", &["submit", "work"], &[]).await;
    let of_rotated = cluster.start_command(&rotated).await;
    cluster.renew(&rotated).await;
    cluster.expire(&rotated).await;

    let worker = cluster.token("worker", &["work"], &[]).await;
    let of_revoked_worker =
        cluster.claim_command(&worker, cluster.submit_as(&valid, r#"{"shell":"true"}"#).await).await;
    cluster.revoke(&worker).await;

    vec![
        ("valid", valid, Access::Submit),
        ("expired", expired, Access::FinishWork),
        ("revoked", revoked, Access::None),
        ("deleted", deleted, Access::None),
        ("rotated, within the overlap", overlapping, Access::Submit),
        ("rotated, after the overlap", rotated, Access::FinishWork),
        ("job during its lease", running.credential, Access::Submit),
        ("job after its lease", finished.credential, Access::None),
        ("job of an expired token", of_expired.credential, Access::Submit),
        ("job of a revoked token", of_revoked.credential, Access::None),
        ("job of a deleted token", of_deleted.credential, Access::None),
        ("job of a rotated token", of_rotated.credential, Access::Submit),
        ("job on a revoked worker", of_revoked_worker.credential, Access::None),
    ]
}

/// Returns the status of the denial, or `None` if the request is admitted.
fn expected_denial(access: Access, route: &Route) -> Option<u16> {
    use AccessAction::{ChangeJobs, ReadJobs, Submit, Work};

    match (access, route.permission) {
        (_, Permission::Public)
        | (Access::Submit, Permission::AnyToken | Permission::Action(ReadJobs | Submit | ChangeJobs))
        | (Access::FinishWork, Permission::Action(Work)) => None,
        (Access::Submit, Permission::Action(_)) => Some(403),
        (Access::FinishWork | Access::None, _) => Some(401),
    }
}

fn path_of(route: &str) -> String {
    route.replace("{id}", "4711").replace("{name}", "x").replace("{queue}", "x").replace("{file}", "x")
}

#[tokio::test]
async fn each_route_admits_only_usable_token_states() {
    let cluster = SecuredCluster::start(1).await;

    for (state, secret, access) in tokens(&cluster).await {
        for route in &*ROUTES {
            let method: Method = route.method.as_str().parse().unwrap();
            // Malformed JSON stops an admitted request, so nothing changes.
            let body = if method == Method::GET { "" } else { "{" };

            let response = cluster.request(&secret, method.clone(), &path_of(route.path), body).await;

            // The routes for joining also check the token's purpose.
            let denials: &[u16] = if route.permission == Permission::AnyToken { &[401] } else { &[401, 403] };
            let denial = Some(response.status.as_u16()).filter(|status| denials.contains(status));
            assert_eq!(denial, expected_denial(access, route), "{method} {} ({state}): {}", route.path, response.text);
        }
    }
    cluster.end().await;
}

/// A node admits these requests, so only the state machine can reject them.
#[tokio::test]
async fn expired_worker_token_reports_but_takes_no_new_work() {
    let cluster = SecuredCluster::start(1).await;
    let worker = cluster.token("worker", &["work"], &[]).await;
    cluster.put_as(&worker, "/v1/workers/4711", r#"{"ttl_ms":60000}"#).await.ok();
    let job = cluster.submit_as(&cluster.admin, r#"{"kind":"x","queue":"q"}"#).await;
    cluster.expire(&worker).await;

    for (method, route, body, is_allowed) in WORKER_REQUESTS {
        let response = cluster.request(&worker, method.parse().unwrap(), &path_of(route), body).await;
        assert_eq!(response.status != 401, *is_allowed, "{method} {route} {body}: {}", response.text);
    }

    assert_eq!(cluster.get_as(&cluster.admin, &format!("/v1/jobs/{job}")).await.ok()["status"], "queued");
    cluster.end().await;
}

#[test]
fn every_worker_route_has_a_request() {
    for route in ROUTES.iter().filter(|route| route.permission == Permission::Action(AccessAction::Work)) {
        let is_listed =
            WORKER_REQUESTS.iter().any(|(method, path, ..)| (*method, *path) == (route.method.as_str(), route.path));
        assert!(is_listed, "{}", route.path);
    }
}
