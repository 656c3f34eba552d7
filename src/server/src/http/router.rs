//! All routes. For speed, the middleware handles [`super::fast_routes`] without the router.

use std::sync::Arc;

use axum::{
    Router,
    http::Method,
    middleware::from_fn,
    response::{IntoResponse, Response},
    routing::{delete, get, post, put},
};
use raftq_types::access::permissions::AccessAction;

use super::{
    HttpState,
    auth::{
        GuardedRouter,
        Permission::{self, AnyToken, Public},
        requires,
    },
    error::ApiError,
    fast_routes::FAST_ROUTES,
    middleware,
    request::ApiRequest,
};

const SEE_JOBS: Permission = Permission::Action(AccessAction::ReadJobs);
const READ: Permission = Permission::Action(AccessAction::ReadCluster);
const CHANGE_JOBS: Permission = Permission::Action(AccessAction::ChangeJobs);
const WORK: Permission = Permission::Action(AccessAction::Work);
const OPERATE: Permission = Permission::Action(AccessAction::Operate);
const OPERATE_ALL: Permission = Permission::Action(AccessAction::OperateAll);
const ADMIN: Permission = Permission::Action(AccessAction::AdministerAll);
const BACK_UP: Permission = Permission::Action(AccessAction::BackUp);

pub fn router(http: &Arc<HttpState>) -> Router {
    routes()
        .into_router()
        .fallback(unknown_path)
        .method_not_allowed_fallback(wrong_method)
        .layer(from_fn(middleware::record_route))
        .with_state(Arc::clone(http))
}

pub fn routes() -> GuardedRouter {
    fast_routes()
        .merge(parameterized_routes())
        .merge(job_routes().merge(settings_routes()).merge(cluster_routes()).without_parameters())
        .merge(public_routes())
}

/// Routes that accept query parameters. Each handler validates the parameters.
fn parameterized_routes() -> GuardedRouter {
    use crate::http::handlers::{
        admin::{backup, schedules},
        jobs::{list, output_upload, read, wait},
        monitoring::{events, failures, groups, stats},
        stream,
        workers::demand,
    };
    GuardedRouter::default()
        .route("/v1/jobs", requires(SEE_JOBS, get(list::list)))
        .route("/v1/jobs/{id}", requires(SEE_JOBS, get(read::show)))
        .route("/v1/jobs/{id}/log", requires(SEE_JOBS, get(read::log)))
        .route("/v1/jobs/{id}/output", requires(SEE_JOBS, get(read::output)))
        .route(
            "/v1/jobs/{id}/output/stdout",
            requires(SEE_JOBS, get(stream::stdout)).and(requires(WORK, put(output_upload::stdout))),
        )
        .route(
            "/v1/jobs/{id}/output/stderr",
            requires(SEE_JOBS, get(stream::stderr)).and(requires(WORK, put(output_upload::stderr))),
        )
        .route("/v1/jobs/{id}/wait", requires(SEE_JOBS, get(wait::wait)))
        .route("/v1/demand", requires(READ, get(demand::demand)))
        .route("/v1/failures", requires(READ, get(failures::failures)))
        .route("/v1/groups", requires(READ, get(groups::list)))
        .route("/v1/groups/{name}", requires(READ, get(groups::show)))
        .route("/v1/stats/history", requires(READ, get(stats::history)))
        .route("/v1/schedules/{name}", requires(READ, get(schedules::schedule)))
        .route("/v1/events", requires(READ, get(events::events)))
        .route("/v1/cluster/restore", requires(ADMIN, post(backup::restore)))
}

fn job_routes() -> GuardedRouter {
    use crate::http::handlers::{
        jobs::{actions, archive, bulk, edit, rerun, why},
        monitoring::{health, stats},
        workers,
    };
    GuardedRouter::default()
        .route("/v1/jobs/bulk", requires(CHANGE_JOBS, post(bulk::bulk)).audited())
        .route("/v1/jobs/rerun", requires(CHANGE_JOBS, post(rerun::rerun_jobs)))
        .route("/v1/jobs/{id}", requires(CHANGE_JOBS, delete(actions::delete).patch(edit::edit)))
        .route("/v1/jobs/{id}/why", requires(SEE_JOBS, get(why::why)))
        .route("/v1/jobs/{id}/cancel", requires(CHANGE_JOBS, post(actions::cancel)))
        .route("/v1/jobs/{id}/retry", requires(CHANGE_JOBS, post(actions::kick)))
        .route("/v1/jobs/{id}/kick", requires(CHANGE_JOBS, post(actions::kick)))
        .route("/v1/jobs/{id}/rerun", requires(CHANGE_JOBS, post(rerun::rerun)))
        .route("/v1/jobs/{id}/archive", requires(CHANGE_JOBS, post(actions::archive)))
        .route("/v1/jobs/{id}/priority", requires(CHANGE_JOBS, post(actions::priority)))
        .route("/v1/jobs/{id}/bury", requires(CHANGE_JOBS, post(actions::bury)))
        .route("/v1/archive", requires(OPERATE_ALL, post(archive::autoarchive)))
        .route("/v1/workers", requires(READ, get(workers::workers)))
        .route("/v1/workers/{id}", requires(WORK, put(workers::put).delete(workers::remove)))
        .route("/v1/workers/{id}/pause", requires(ADMIN, post(workers::pause)))
        .route("/v1/workers/{id}/resume", requires(ADMIN, post(workers::resume)))
        .route("/v1/workers/{id}/evict", requires(WORK, post(workers::evict)).audited())
        .route("/v1/stats", requires(READ, get(stats::stats)))
        .route("/v1/stats/groups/{name}", requires(OPERATE_ALL, delete(stats::reset_resource_group)))
        .route("/v1/health", requires(READ, get(health::health_report)))
}

fn settings_routes() -> GuardedRouter {
    use crate::http::handlers::admin::{limits, policy, schedules, settings, tokens};
    GuardedRouter::default()
        .route("/v1/queues", requires(READ, get(settings::queues)))
        .route(
            "/v1/queues/{queue}",
            requires(Permission::Action(AccessAction::Administer), put(settings::set_queue))
                .and(requires(OPERATE, delete(settings::reset_queue))),
        )
        .route("/v1/drain", requires(READ, get(settings::drain)).and(requires(ADMIN, put(settings::set_drain))))
        .route("/v1/pool", requires(READ, get(settings::pool)).and(requires(ADMIN, put(settings::set_pool))))
        .route("/v1/limits", requires(READ, get(limits::limits)))
        .route(
            "/v1/limits/{name}",
            requires(READ, get(limits::limit)).and(requires(OPERATE_ALL, put(limits::set_limit))),
        )
        .route("/v1/policy", requires(READ, get(policy::policy)).and(requires(ADMIN, put(policy::set_policy))))
        .route("/v1/schedules", requires(READ, get(schedules::schedules)))
        .route("/v1/schedules/{name}", requires(OPERATE, put(schedules::put).delete(schedules::remove)))
        .route("/v1/schedules/{name}/pause", requires(OPERATE, post(schedules::pause)))
        .route("/v1/schedules/{name}/resume", requires(OPERATE, post(schedules::resume)))
        .route("/v1/schedules/{name}/run", requires(OPERATE, post(schedules::run)))
        .route("/v1/auth", requires(AnyToken, get(tokens::get_mode)).and(requires(ADMIN, put(tokens::set_mode))))
        .route("/v1/tokens", requires(ADMIN, get(tokens::list_tokens).post(tokens::create)))
        .route("/v1/tokens/{id}", requires(ADMIN, delete(tokens::delete_token).patch(tokens::edit)))
        .route("/v1/tokens/{id}/revoke", requires(ADMIN, post(tokens::revoke)))
        .route("/v1/session", requires(Public, post(tokens::log_in).delete(tokens::log_out)))
}

fn cluster_routes() -> GuardedRouter {
    use crate::http::handlers::admin::{backup, cluster, recover};
    GuardedRouter::default()
        .route("/v1/cluster", requires(AnyToken, get(cluster::status)))
        .route("/v1/cluster/init", requires(ADMIN, post(cluster::init)))
        .route("/v1/cluster/recover", requires(ADMIN, post(recover::recover)))
        .route("/v1/cluster/members", requires(ADMIN, post(cluster::add)))
        .route("/v1/cluster/members/{id}", requires(ADMIN, delete(cluster::remove)))
        .route("/v1/cluster/members/{id}/promote", requires(ADMIN, post(cluster::promote)))
        .route("/v1/cluster/transfer", requires(ADMIN, post(cluster::transfer)))
        .route("/v1/cluster/snapshot", requires(ADMIN, post(cluster::snapshot)))
        .route("/v1/cluster/backup", requires(BACK_UP, get(backup::backup)))
        .route("/v1/cluster/backup/confirm", requires(BACK_UP, post(backup::confirm)).audited())
}

/// Routes for browsers and probes, which may add any parameters.
fn public_routes() -> GuardedRouter {
    use crate::http::handlers::{monitoring::probes, openapi, ui};
    GuardedRouter::default()
        .route("/", requires(Public, get(ui::index)))
        .route("/ui/{file}", requires(Public, get(ui::file)))
        .route("/v1/openapi.json", requires(Public, get(openapi::openapi)))
        .route("/healthz", requires(Public, get(probes::liveness)))
        .route("/readyz", requires(Public, get(probes::readiness)))
        .route("/metrics", requires(READ, get(probes::metrics)))
}

/// The most frequent calls. Their POST requests never reach the router, but the router responds to other methods with
/// the list of allowed methods.
fn fast_routes() -> GuardedRouter {
    FAST_ROUTES.into_iter().fold(GuardedRouter::default(), |routes, (path, fast_route)| {
        routes.route(path, requires(fast_route.permission(), post(move |call: ApiRequest| fast_route.handle(call))))
    })
}

async fn unknown_path() -> ApiError {
    ApiError::new("not_found", "no such route; /v1/openapi.json lists all routes")
}

async fn wrong_method(method: Method) -> Response {
    ApiError::new(
        "method_not_allowed",
        format!("this route does not support {method}; the Allow header lists its methods"),
    )
    .into_response()
}
