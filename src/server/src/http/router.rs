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
use raftq_types::error_code::ErrorCode;

use super::{
    HttpState,
    auth::GuardedRouter,
    error::ApiError,
    fast_routes::FastRoute,
    handlers::{
        admin::{
            applications, backfill, backup, ca, cluster, join, limits, policy, recover, schedules, settings,
            test_clock, tokens,
        },
        jobs::{
            actions, archive, bulk, edit, graph, list, outbox, output_upload, read, replay, rerun, results, select,
            steps, value_stream, wait, why,
        },
        monitoring::{activity, events, failures, groups, health, probes, stats},
        openapi, parse, stream, ui,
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
        .route::<api::ListJobs, _>(list::list)
        .audited_route::<api::ChangeJobs, _>(bulk::bulk)
        .route::<api::ShowOutboxRow, _>(outbox::show_row)
        .route::<api::RelayRows, _>(outbox::relay)
        .audited_route::<api::RemoveOutbox, _>(outbox::remove)
        .route::<api::RerunJobs, _>(rerun::rerun_jobs)
        .route::<api::SelectJobs, _>(select::select)
        .route::<api::ShowJob, _>(read::show)
        .route::<api::DeleteJob, _>(actions::delete)
        .route::<api::EditJob, _>(edit::edit)
        .route::<api::WhyJob, _>(why::why)
        .route::<api::ShowGraph, _>(graph::graph)
        .route::<api::ShowLog, _>(read::log)
        .route::<api::ListSteps, _>(steps::list)
        .route::<api::ReadHistory, _>(steps::history)
        .route::<api::SummarizeSteps, _>(steps::summary)
        .route::<api::ListDependencies, _>(results::dependencies)
        .route::<api::SendSignal, _>(steps::signal)
        .route::<api::SignalByKey, _>(steps::signal_by_key)
        .unchecked_route(api::ReadStream::ROUTE, value_stream::read)
        .route::<api::ShowOutput, _>(read::output)
        .route::<api::ReadStdout, _>(stream::stdout)
        .route::<api::ReadStderr, _>(stream::stderr)
        .route::<api::WaitJob, _>(wait::wait)
        .route::<api::CancelJob, _>(actions::cancel)
        .route::<api::RetryJob, _>(actions::retry)
        .route::<api::RerunJob, _>(rerun::rerun)
        .route::<api::ArchiveJob, _>(actions::archive)
        .route::<api::SetPriority, _>(actions::priority)
        .route::<api::HoldJob, _>(actions::hold)
        .route::<api::UnholdJob, _>(actions::unhold)
        .route::<api::Autoarchive, _>(archive::autoarchive)
        .route::<api::ListGroups, _>(groups::list)
        .route::<api::ShowGroup, _>(groups::show)
        .route::<api::ResetGroup, _>(groups::reset)
        .route::<api::StartBatch, _>(groups::start_batch)
        .route::<api::ReplaceMembers, _>(groups::replace_members)
        .route::<api::PlanRows, _>(groups::plan_rows)
        .route::<api::ListGroupResults, _>(results::group)
}

fn worker_routes(router: GuardedRouter) -> GuardedRouter {
    router
        .route::<api::KeepStdout, _>(output_upload::stdout)
        .route::<api::KeepStderr, _>(output_upload::stderr)
        .route::<api::KeepChunks, _>(output_upload::chunks)
        .route::<api::ReplaySteps, _>(replay::replay)
        .route::<api::ListInputs, _>(results::inputs)
        .route::<api::WithdrawOffers, _>(workers::claim::withdraw)
        .route::<api::WatchStops, _>(workers::stops::watch)
        .route::<api::ListWorkers, _>(workers::workers)
        .route::<api::EnterWorker, _>(workers::put)
        .route::<api::RemoveWorker, _>(workers::remove)
        .route::<api::PauseWorker, _>(workers::pause)
        .route::<api::ResumeWorker, _>(workers::resume)
        .audited_route::<api::EvictWorker, _>(workers::evict)
        .route::<api::ShowDemand, _>(demand::demand)
}

fn operator_routes(router: GuardedRouter) -> GuardedRouter {
    router
        .route::<api::ListFailures, _>(failures::failures)
        .route::<api::ListQueues, _>(settings::queues)
        .route::<api::SetQueue, _>(settings::set_queue)
        .route::<api::ForgetQueue, _>(settings::reset_queue)
        .route::<api::ShowDrain, _>(settings::drain)
        .route::<api::SetDrain, _>(settings::set_drain)
        .route::<api::ShowPool, _>(settings::pool)
        .route::<api::SetPool, _>(settings::set_pool)
        .route::<api::ListLimits, _>(limits::limits)
        .route::<api::ShowLimit, _>(limits::limit)
        .route::<api::SetLimit, _>(limits::set_limit)
        .route::<api::ParseValues, _>(parse::parse)
        .route::<api::ShowPolicy, _>(policy::policy)
        .route::<api::SetPolicy, _>(policy::set_policy)
        .route::<api::PreviewPolicy, _>(policy::preview)
        .route::<api::ShowStats, _>(stats::stats)
        .route::<api::ShowHistory, _>(stats::history)
        .route::<api::ShowActivity, _>(activity::activity)
        .route::<api::ForgetResourceGroup, _>(stats::reset_resource_group)
        .route::<api::FollowEvents, _>(events::events)
        .route::<api::ShowHealth, _>(health::health_report)
}

fn schedule_routes(router: GuardedRouter) -> GuardedRouter {
    router
        .route::<api::ListSchedules, _>(schedules::schedules)
        .route::<api::ListScheduleNames, _>(schedules::names)
        .route::<api::ShowSchedule, _>(schedules::schedule)
        .route::<api::AddSchedule, _>(schedules::put)
        .route::<api::EditSchedule, _>(schedules::edit)
        .route::<api::RemoveSchedule, _>(schedules::remove)
        .route::<api::PauseSchedule, _>(schedules::pause)
        .route::<api::ResumeSchedule, _>(schedules::resume)
        .route::<api::RunSchedule, _>(schedules::run)
        .route::<api::BackfillSchedule, _>(backfill::backfill)
        .route::<api::DeployApplication, _>(applications::deploy)
}

fn access_routes(router: GuardedRouter) -> GuardedRouter {
    router
        .route::<api::ShowAuth, _>(tokens::get_mode)
        .route::<api::SetAuth, _>(tokens::set_mode)
        .route::<api::ListTokens, _>(tokens::list_tokens)
        .route::<api::CreateToken, _>(tokens::create)
        .route::<api::DeleteToken, _>(tokens::delete_token)
        .route::<api::EditToken, _>(tokens::edit)
        .route::<api::RenewToken, _>(tokens::renew)
        .route::<api::RevokeToken, _>(tokens::revoke)
        .route::<api::LogIn, _>(tokens::log_in)
        .route::<api::LogOut, _>(tokens::log_out)
}

fn cluster_routes(router: GuardedRouter) -> GuardedRouter {
    router
        .route::<api::ShowCluster, _>(cluster::status)
        .route::<api::InitCluster, _>(cluster::init)
        .route::<api::AddMember, _>(cluster::add)
        .route::<api::RemoveMember, _>(cluster::remove)
        .route::<api::PromoteMember, _>(cluster::promote)
        .route::<api::CreateJoinToken, _>(join::create_token)
        .audited_route::<api::EnrollNode, _>(join::enroll_node)
        .audited_route::<api::JoinNode, _>(join::join_node)
        .audited_route::<api::JoinWorker, _>(join::join_worker)
        .audited_route::<api::RenewWorkerToken, _>(join::renew_worker_token)
        .route::<api::ShowCa, _>(ca::show)
        .route::<api::AdoptCa, _>(ca::adopt)
        .route::<api::RotateCa, _>(ca::rotate)
        .route::<api::Transfer, _>(cluster::transfer)
        .route::<api::Snapshot, _>(cluster::snapshot)
        .route::<api::Backup, _>(backup::backup)
        .audited_route::<api::ConfirmBackup, _>(backup::confirm)
        .route::<api::Restore, _>(backup::restore)
        .route::<api::Recover, _>(recover::recover)
}

fn node_routes(router: GuardedRouter) -> GuardedRouter {
    router
        .route::<api::AdvanceClock, _>(test_clock::advance)
        .route::<api::ShowIdle, _>(test_clock::idle)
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
        router.unchecked_route(fast_route.route(), move |call: ApiRequest| fast_route.handle(call))
    })
}

async fn unknown_path() -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("no such route; {} lists all routes", api::ShowContract::ROUTE.path))
}

async fn wrong_method(method: Method) -> Response {
    ApiError::new(
        ErrorCode::MethodNotAllowed,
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
