//! The routes of a node that was started for tests: POST /v1/test/clock and GET /v1/test/idle.

use raftq_api::{
    ErrorBody,
    endpoints::{AdvanceClockRequest, AdvanceClockResponse, IdleResponse},
};
use raftq_core::State;
use raftq_core::query::demand::DemandPrecision;
use raftq_types::{
    error_code::ErrorCode,
    ids::{JobId, WallMs},
};
use tokio::time::timeout_at;

use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            body::WithBody,
            response::{JsonResponse, JsonResult},
        },
    },
    leader::test_clock::{TestClock, is_settled},
};

pub async fn advance(WithBody(call, request): WithBody<AdvanceClockRequest>) -> JsonResult<AdvanceClockResponse> {
    let test_clock = require_test_clock(&call)?;
    call.wait_for_initial_settings().await?;
    let skip = test_clock.skip(request.advance_ms, call.context.idempotency_key(&call.body));
    let Ok(Ok(result)) = timeout_at(call.context.deadline, skip).await else {
        return Err(ApiError::outcome_unknown());
    };
    result?;
    // A worker measures a time limit with its own clock, so no effect reports that the limit has passed.
    call.http.waiters.stops.send_replace(());

    let clock = call.http.node.clock();
    Ok(JsonResponse::json(&AdvanceClockResponse { now: WallMs(clock.wall_ms()), skipped_ms: clock.skipped_ms() }))
}

pub async fn idle(call: ApiRequest) -> JsonResult<IdleResponse> {
    require_test_clock(&call)?;
    let view = call.view().await?;
    Ok(JsonResponse::json(&view.with_state(|reading| describe_activity(reading.state()))))
}

/// Another member would not share the skipped time, and would consider this node's clock wrong.
pub fn check_can_add_member(call: &ApiRequest) -> Result<(), ApiError> {
    if call.http.test_clock.is_none() {
        return Ok(());
    }
    let message = "cannot add a member: a node with a test clock runs alone; start the cluster without --test-clock";
    Err(ApiError::Http(ErrorBody::new(ErrorCode::Conflict.as_str(), message).with("cause", "test_clock")))
}

fn require_test_clock(call: &ApiRequest) -> Result<&TestClock, ApiError> {
    let message = "cannot use the test clock: this node was not started for tests; use your client's test node, or \
                   start a new node with `raftq node --test-clock` (docs/clients/testing.md, `Skipping time`)";
    let error = || ApiError::Http(ErrorBody::new(ErrorCode::Conflict.as_str(), message).with("cause", "no_test_clock"));
    call.http.test_clock.as_ref().ok_or_else(error)
}

fn describe_activity(state: &State) -> IdleResponse {
    let running = state.jobs_after(JobId(0)).filter(|job| job.lease().is_some()).count() as u64;
    let ready = state.demand(None, None, None, DemandPrecision::Rounded).iter().map(|demand| demand.jobs).sum();
    IdleResponse { idle: running == 0 && ready == 0 && is_settled(state), running, ready }
}
