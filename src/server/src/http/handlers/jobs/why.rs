//! GET /v1/jobs/{id}/why: explains why a job is not running, or how the job finished.

use raftq_api::{Field, WhyResponse};

use super::read::find;
use crate::{
    http::request::{
        ApiRequest,
        params::JobPath,
        response::{JsonResponse, JsonResult},
    },
    views::jobs::why::{self, WhyContext},
};

pub async fn why(JobPath(id): JobPath, call: ApiRequest) -> JsonResult<WhyResponse> {
    let view = call.view().await?;
    let mut result = find(&call, &view, id, &[Field::WaitReasons])?;
    let redaction = call.redaction();
    call.run_reader(view, move |view| {
        let context = WhyContext::collect(view, &result.value.job, &redaction);
        let response = why::explain_job(&*result.rows, &mut result.value, context, &redaction);
        Ok(JsonResponse::equivalent(&response).at_index(result.index))
    })
    .await
}
