//! GET /v1/jobs/{id}/graph: the dependency graph around a job.

use raftq_api::endpoints::JobGraph;

use super::read::find;
use crate::{
    http::request::{
        ApiRequest,
        params::JobPath,
        response::{JsonResponse, JsonResult},
    },
    views::jobs::graph::connected_graph,
};

pub async fn graph(JobPath(id): JobPath, call: ApiRequest) -> JsonResult<JobGraph> {
    let view = call.view().await?;
    let scope = call.read_scope();
    let index = find(&call, &view, id, &[])?.index;
    call.run_reader(
        view,
        move |view| Ok(JsonResponse::json(&connected_graph(view, scope.as_ref(), id)).at_index(index)),
    )
    .await
}
