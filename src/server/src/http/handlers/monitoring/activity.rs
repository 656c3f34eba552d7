//! GET /v1/stats/activity: the attempts of one queue or of all queues over time.

use raftq_api::{ActivityResponse, endpoints::ActivityQuery};

use crate::http::request::{
    ApiRequest,
    params::QueryParams,
    response::{JsonResponse, JsonResult},
};

pub async fn activity(QueryParams(_): QueryParams<ActivityQuery>, call: ApiRequest) -> JsonResult<ActivityResponse> {
    Ok(JsonResponse::json(&ActivityResponse::default()).at_index(call.http.applied_index()))
}
