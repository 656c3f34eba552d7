//! The handler of each operation in [`raftq_api::endpoints`]. For speed, the middleware handles [`super::fast_routes`]
//! without the router.

use std::sync::Arc;

use axum::{
    Router,
    http::Method,
    middleware::from_fn,
    response::{IntoResponse, Response},
};
use raftq_api::endpoints::{self as api, Endpoint};

use super::{
    HttpState,
    auth::GuardedRouter,
    error::ApiError,
    fast_routes::FastRoute,
    handlers::{
        admin::{backup, cluster, limits, policy, recover, schedules, settings, tokens},
        jobs::{actions, archive, bulk, edit, list, output_upload, read, rerun, wait, why},
        monitoring::{events, failures, groups, health, probes, stats},
        openapi, stream, ui,
        workers::{self, demand},
    },
    middleware,
    request::ApiRequest,
};

pub fn router(http: &Arc<HttpState>) -> Router {
    routes()
        .into_router()
        .fallback(unknown_path)
        .method_not_allowed_fallback(wrong_method)
        .layer(from_fn(middleware::record_route))
        .with_state(Arc::clone(http))
}

fn routes() -> GuardedRouter {
    [job_routes, worker_routes, operator_routes, schedule_routes, access_routes, cluster_routes, node_routes]
        .into_iter()
        .fold(fast_routes(), |router, add_routes| add_routes(router))
}

fn job_routes(router: GuardedRouter) -> GuardedRouter {
    router
        .route(api::ListJobs::ROUTE, list::list)
        .audited_route(api::ChangeJobs::ROUTE, bulk::bulk)
        .route(api::RerunJobs::ROUTE, rerun::rerun_jobs)
        .route(api::ShowJob::ROUTE, read::show)
        .route(api::DeleteJob::ROUTE, actions::delete)
        .route(api::EditJob::ROUTE, edit::edit)
        .route(api::WhyJob::ROUTE, why::why)
        .route(api::ShowLog::ROUTE, read::log)
        .route(api::ShowOutput::ROUTE, read::output)
        .route(api::ReadStdout::ROUTE, stream::stdout)
        .route(api::ReadStderr::ROUTE, stream::stderr)
        .route(api::WaitJob::ROUTE, wait::wait)
        .route(api::CancelJob::ROUTE, actions::cancel)
        .route(api::RetryJob::ROUTE, actions::kick)
        .route(api::KickJob::ROUTE, actions::kick)
        .route(api::RerunJob::ROUTE, rerun::rerun)
        .route(api::ArchiveJob::ROUTE, actions::archive)
        .route(api::SetPriority::ROUTE, actions::priority)
        .route(api::BuryJob::ROUTE, actions::bury)
        .route(api::Autoarchive::ROUTE, archive::autoarchive)
        .route(api::ListGroups::ROUTE, groups::list)
        .route(api::ShowGroup::ROUTE, groups::show)
}

fn worker_routes(router: GuardedRouter) -> GuardedRouter {
    router
        .route(api::KeepStdout::ROUTE, output_upload::stdout)
        .route(api::KeepStderr::ROUTE, output_upload::stderr)
        .route(api::ListWorkers::ROUTE, workers::workers)
        .route(api::EnterWorker::ROUTE, workers::put)
        .route(api::RemoveWorker::ROUTE, workers::remove)
        .route(api::PauseWorker::ROUTE, workers::pause)
        .route(api::ResumeWorker::ROUTE, workers::resume)
        .audited_route(api::EvictWorker::ROUTE, workers::evict)
        .route(api::ShowDemand::ROUTE, demand::demand)
}

fn operator_routes(router: GuardedRouter) -> GuardedRouter {
    router
        .route(api::ListFailures::ROUTE, failures::failures)
        .route(api::ListQueues::ROUTE, settings::queues)
        .route(api::SetQueue::ROUTE, settings::set_queue)
        .route(api::ForgetQueue::ROUTE, settings::reset_queue)
        .route(api::ShowDrain::ROUTE, settings::drain)
        .route(api::SetDrain::ROUTE, settings::set_drain)
        .route(api::ShowPool::ROUTE, settings::pool)
        .route(api::SetPool::ROUTE, settings::set_pool)
        .route(api::ListLimits::ROUTE, limits::limits)
        .route(api::ShowLimit::ROUTE, limits::limit)
        .route(api::SetLimit::ROUTE, limits::set_limit)
        .route(api::ShowPolicy::ROUTE, policy::policy)
        .route(api::SetPolicy::ROUTE, policy::set_policy)
        .route(api::ShowStats::ROUTE, stats::stats)
        .route(api::ShowHistory::ROUTE, stats::history)
        .route(api::ForgetResourceGroup::ROUTE, stats::reset_resource_group)
        .route(api::FollowEvents::ROUTE, events::events)
        .route(api::ShowHealth::ROUTE, health::health_report)
}

fn schedule_routes(router: GuardedRouter) -> GuardedRouter {
    router
        .route(api::ListSchedules::ROUTE, schedules::schedules)
        .route(api::ShowSchedule::ROUTE, schedules::schedule)
        .route(api::AddSchedule::ROUTE, schedules::put)
        .route(api::RemoveSchedule::ROUTE, schedules::remove)
        .route(api::PauseSchedule::ROUTE, schedules::pause)
        .route(api::ResumeSchedule::ROUTE, schedules::resume)
        .route(api::RunSchedule::ROUTE, schedules::run)
}

fn access_routes(router: GuardedRouter) -> GuardedRouter {
    router
        .route(api::ShowAuth::ROUTE, tokens::get_mode)
        .route(api::SetAuth::ROUTE, tokens::set_mode)
        .route(api::ListTokens::ROUTE, tokens::list_tokens)
        .route(api::CreateToken::ROUTE, tokens::create)
        .route(api::DeleteToken::ROUTE, tokens::delete_token)
        .route(api::EditToken::ROUTE, tokens::edit)
        .route(api::RevokeToken::ROUTE, tokens::revoke)
        .route(api::LogIn::ROUTE, tokens::log_in)
        .route(api::LogOut::ROUTE, tokens::log_out)
}

fn cluster_routes(router: GuardedRouter) -> GuardedRouter {
    router
        .route(api::ShowCluster::ROUTE, cluster::status)
        .route(api::InitCluster::ROUTE, cluster::init)
        .route(api::AddMember::ROUTE, cluster::add)
        .route(api::RemoveMember::ROUTE, cluster::remove)
        .route(api::PromoteMember::ROUTE, cluster::promote)
        .route(api::Transfer::ROUTE, cluster::transfer)
        .route(api::Snapshot::ROUTE, cluster::snapshot)
        .route(api::Backup::ROUTE, backup::backup)
        .audited_route(api::ConfirmBackup::ROUTE, backup::confirm)
        .route(api::Restore::ROUTE, backup::restore)
        .route(api::Recover::ROUTE, recover::recover)
}

fn node_routes(router: GuardedRouter) -> GuardedRouter {
    router
        .lenient_route(api::IsAlive::ROUTE, probes::liveness)
        .lenient_route(api::IsReady::ROUTE, probes::readiness)
        .lenient_route(api::ShowMetrics::ROUTE, probes::metrics)
        .lenient_route(api::ShowContract::ROUTE, openapi::openapi)
        .lenient_route(api::ShowPage::ROUTE, ui::index)
        .lenient_route(api::ShowPageFile::ROUTE, ui::file)
}

/// The most frequent calls. Their POST requests never reach the router, but the router responds to other methods with
/// the list of allowed methods.
fn fast_routes() -> GuardedRouter {
    FastRoute::ALL.into_iter().fold(GuardedRouter::default(), |router, fast_route| {
        router.route(fast_route.route(), move |call: ApiRequest| fast_route.handle(call))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_endpoint_has_a_handler() {
        let router = routes();
        let missing: Vec<_> = api::ROUTES.iter().filter(|route| !router.routes().contains(route)).collect();
        assert!(missing.is_empty(), "add a handler for {missing:?}");
    }
}
