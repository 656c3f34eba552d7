//! All routes. For speed, the middleware and [`super::fast_path`] handle a few routes without the router.

use std::sync::Arc;

use axum::{
    Router,
    http::Method,
    middleware::from_fn,
    response::{IntoResponse, Response},
    routing::{delete, get, post, put},
};
use raftq_types::access::permissions::Act;

use super::{
    HttpState,
    auth::{
        Need::{self, AnyToken, Nothing},
        Routes, needs,
    },
    error::Failure,
    fast_path::FAST_ROUTES,
    middleware,
    request::Call,
};

const SEE_JOBS: Need = Need::Act(Act::SeeJobs);
const READ: Need = Need::Act(Act::SeeCluster);
const CHANGE_JOBS: Need = Need::Act(Act::ChangeJobs);
const WORK: Need = Need::Act(Act::Work);
const OPERATE: Need = Need::Act(Act::Operate);
const OPERATE_ALL: Need = Need::Act(Act::OperateAll);
const ADMIN: Need = Need::Act(Act::AdministerAll);

pub fn router(http: &Arc<HttpState>) -> Router {
    routes()
        .into_router()
        .fallback(unknown_path)
        .method_not_allowed_fallback(wrong_method)
        .layer(from_fn(middleware::note_route))
        .with_state(Arc::clone(http))
}

pub fn routes() -> Routes {
    fast_routes()
        .merge(with_parameters())
        .merge(jobs().merge(settings()).merge(cluster()).without_parameters())
        .merge(for_anybody())
}

/// Routes that accept query parameters. Each handler validates the parameters.
fn with_parameters() -> Routes {
    use crate::http::handlers::{
        admin::{backup, schedules},
        jobs::{list, output_upload, read, wait},
        monitoring::{events, failures, stats},
        stream,
        workers::demand,
    };
    Routes::default()
        .route("/v1/jobs", needs(SEE_JOBS, get(list::list)))
        .route("/v1/jobs/{id}", needs(SEE_JOBS, get(read::show)))
        .route("/v1/jobs/{id}/log", needs(SEE_JOBS, get(read::log)))
        .route("/v1/jobs/{id}/output", needs(SEE_JOBS, get(read::output)))
        .route(
            "/v1/jobs/{id}/output/stdout",
            needs(SEE_JOBS, get(stream::stdout)).and(needs(WORK, put(output_upload::stdout))),
        )
        .route(
            "/v1/jobs/{id}/output/stderr",
            needs(SEE_JOBS, get(stream::stderr)).and(needs(WORK, put(output_upload::stderr))),
        )
        .route("/v1/jobs/{id}/wait", needs(SEE_JOBS, get(wait::wait)))
        .route("/v1/demand", needs(READ, get(demand::demand)))
        .route("/v1/failures", needs(READ, get(failures::failures)))
        .route("/v1/stats/history", needs(READ, get(stats::history)))
        .route("/v1/schedules/{name}", needs(READ, get(schedules::schedule)))
        .route("/v1/events", needs(READ, get(events::events)))
        .route("/v1/cluster/restore", needs(ADMIN, post(backup::restore)))
}

fn jobs() -> Routes {
    use crate::http::handlers::{
        jobs::{actions, archive, bulk, edit, rerun, why},
        monitoring::{health, stats},
        workers,
    };
    Routes::default()
        .route("/v1/jobs/bulk", needs(CHANGE_JOBS, post(bulk::bulk)).audited())
        .route("/v1/jobs/{id}", needs(CHANGE_JOBS, delete(actions::delete).patch(edit::edit)))
        .route("/v1/jobs/{id}/why", needs(SEE_JOBS, get(why::why)))
        .route("/v1/jobs/{id}/cancel", needs(CHANGE_JOBS, post(actions::cancel)))
        .route("/v1/jobs/{id}/kick", needs(CHANGE_JOBS, post(actions::kick)))
        .route("/v1/jobs/{id}/rerun", needs(CHANGE_JOBS, post(rerun::rerun)))
        .route("/v1/jobs/{id}/archive", needs(CHANGE_JOBS, post(actions::archive)))
        .route("/v1/jobs/{id}/priority", needs(CHANGE_JOBS, post(actions::priority)))
        .route("/v1/jobs/{id}/bury", needs(CHANGE_JOBS, post(actions::bury)))
        .route("/v1/archive", needs(OPERATE_ALL, post(archive::autoarchive)))
        .route("/v1/workers", needs(READ, get(workers::workers)))
        .route("/v1/workers/{id}", needs(WORK, put(workers::put).delete(workers::remove)))
        .route("/v1/stats", needs(READ, get(stats::stats)))
        .route("/v1/stats/groups/{name}", needs(OPERATE_ALL, delete(stats::forget)))
        .route("/v1/health", needs(READ, get(health::verdict)))
}

fn settings() -> Routes {
    use crate::http::handlers::admin::{limits, policy, schedules, settings, tokens};
    Routes::default()
        .route("/v1/queues", needs(READ, get(settings::queues)))
        .route(
            "/v1/queues/{queue}",
            needs(Need::Act(Act::Administer), put(settings::set_queue))
                .and(needs(OPERATE, delete(settings::forget_queue))),
        )
        .route("/v1/drain", needs(READ, get(settings::drain)).and(needs(ADMIN, put(settings::set_drain))))
        .route("/v1/pool", needs(READ, get(settings::pool)).and(needs(ADMIN, put(settings::set_pool))))
        .route("/v1/limits", needs(READ, get(limits::limits)))
        .route("/v1/limits/{name}", needs(READ, get(limits::limit)).and(needs(OPERATE_ALL, put(limits::set_limit))))
        .route("/v1/policy", needs(READ, get(policy::policy)).and(needs(ADMIN, put(policy::set_policy))))
        .route("/v1/schedules", needs(READ, get(schedules::schedules)))
        .route("/v1/schedules/{name}", needs(OPERATE, put(schedules::put).delete(schedules::remove)))
        .route("/v1/schedules/{name}/pause", needs(OPERATE, post(schedules::pause)))
        .route("/v1/schedules/{name}/resume", needs(OPERATE, post(schedules::resume)))
        .route("/v1/schedules/{name}/run", needs(OPERATE, post(schedules::run)))
        .route("/v1/auth", needs(AnyToken, get(tokens::mode)).and(needs(ADMIN, put(tokens::set_mode))))
        .route("/v1/tokens", needs(ADMIN, get(tokens::tokens).post(tokens::create)))
        .route("/v1/tokens/{id}", needs(ADMIN, delete(tokens::forget).patch(tokens::edit)))
        .route("/v1/tokens/{id}/revoke", needs(ADMIN, post(tokens::revoke)))
        .route("/v1/session", needs(Nothing, post(tokens::log_in).delete(tokens::log_out)))
}

fn cluster() -> Routes {
    use crate::http::handlers::admin::{backup, cluster, recover};
    Routes::default()
        .route("/v1/cluster", needs(AnyToken, get(cluster::status)))
        .route("/v1/cluster/init", needs(ADMIN, post(cluster::init)))
        .route("/v1/cluster/recover", needs(ADMIN, post(recover::recover)))
        .route("/v1/cluster/members", needs(ADMIN, post(cluster::add)))
        .route("/v1/cluster/members/{id}", needs(ADMIN, delete(cluster::remove)))
        .route("/v1/cluster/members/{id}/promote", needs(ADMIN, post(cluster::promote)))
        .route("/v1/cluster/transfer", needs(ADMIN, post(cluster::transfer)))
        .route("/v1/cluster/snapshot", needs(ADMIN, post(cluster::snapshot)))
        .route("/v1/cluster/backup", needs(ADMIN, get(backup::backup)))
        .route("/v1/cluster/backup/confirm", needs(ADMIN, post(backup::confirm)))
}

/// Routes for browsers and probes, which may add any parameters.
fn for_anybody() -> Routes {
    use crate::http::handlers::{monitoring::probes, openapi, ui};
    Routes::default()
        .route("/", needs(Nothing, get(ui::index)))
        .route("/ui/{file}", needs(Nothing, get(ui::file)))
        .route("/v1/openapi.json", needs(Nothing, get(openapi::openapi)))
        .route("/healthz", needs(Nothing, get(probes::live)))
        .route("/readyz", needs(Nothing, get(probes::ready)))
        .route("/metrics", needs(READ, get(probes::metrics)))
}

/// The most frequent calls. Their POST requests never reach the router, but the router responds to other methods with
/// the list of allowed methods.
fn fast_routes() -> Routes {
    FAST_ROUTES.into_iter().fold(Routes::default(), |routes, (path, fast_route)| {
        routes.route(path, needs(fast_route.need(), post(move |call: Call| fast_route.answer(call))))
    })
}

async fn unknown_path() -> Failure {
    Failure::new("not_found", "there is nothing at this path; /v1/openapi.json lists what there is")
}

async fn wrong_method(method: Method) -> Response {
    Failure::new("method_not_allowed", format!("{method} is not possible here; see the allow header")).into_response()
}
