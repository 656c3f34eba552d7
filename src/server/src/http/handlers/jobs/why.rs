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
    let mut seen = find(&call, &view, id, &[Field::HeldBy])?;
    let redaction = call.redaction();
    let context =
        view.query(|reading| WhyContext::collect(reading.state(), &**reading.rows(), &seen.value.job, &redaction));
    Ok(JsonResponse::json(&why::explain_job(&*seen.rows, &mut seen.value, context, &redaction)).at_index(seen.index))
}
