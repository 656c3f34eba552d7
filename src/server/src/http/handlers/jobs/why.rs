//! GET /v1/jobs/{id}/why: explains why a job is not running, or how the job finished.

use raftq_api::Field;

use super::read::find;
use crate::{
    http::{
        error::Failure,
        request::{Call, params::JobPath, response::Reply},
    },
    views::jobs::{
        read::look,
        why::{self, Around},
    },
};

pub async fn why(JobPath(id): JobPath, call: Call) -> Result<Reply, Failure> {
    let view = call.view().await?;
    let mut seen = find(&call, &view, id, &[Field::HeldBy])?;
    let around = look(&view, |state| Around::of(state, &seen.value.job)).value;
    Ok(Reply::json(&why::why(&*seen.rows, &mut seen.value, around, &call.veil())).at(seen.index))
}
