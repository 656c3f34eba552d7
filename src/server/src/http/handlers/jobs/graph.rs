//! GET /v1/jobs/{id}/graph: the dependency graph around a job.

use raftq_api::endpoints::JobGraph;

use super::read::find;
use crate::http::request::{
    ApiRequest,
    params::JobPath,
    response::{JsonResponse, JsonResult},
};

pub async fn graph(JobPath(id): JobPath, call: ApiRequest) -> JsonResult<JobGraph> {
    let view = call.view().await?;
    let result = find(&call, &view, id, &[])?;
    Ok(JsonResponse::json(&JobGraph { truncated: true, ..JobGraph::default() }).at_index(result.index))
}
