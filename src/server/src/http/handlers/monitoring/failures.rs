//! GET /v1/failures: the most recent failures, or the failures in a time range, grouped by similarity.

use std::ops::Range;

use raftq_api::Times;
use serde::Deserialize;

use crate::{
    http::{
        error::Failure,
        request::{Call, off_the_runtime, params::Params, response::Reply},
    },
    views,
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FailuresParams {
    since: Option<String>,
    until: Option<String>,
}

pub async fn failures(Params(params): Params<FailuresParams>, call: Call) -> Result<Reply, Failure> {
    let within = params.within(&call.times())?;
    let (view, sight) = (call.view().await?, call.sight());
    off_the_runtime(move || {
        let seen = views::jobs::failures::failures(&view, sight, &within);
        Ok(Reply::json(&seen.value).at(seen.index))
    })
    .await
}

impl FailuresParams {
    /// From the beginning of `since` to the end of `until`.
    fn within(&self, times: Times<'_>) -> Result<Range<u64>, Failure> {
        let read = |name: &str, text: Option<&str>| {
            let Some(text) = text else { return Ok(0..u64::MAX) };
            let exact = text.parse::<u64>().ok().map(|at| at..at);
            let forms = "write yesterday, 06:10, 2h, 2026-12-24, or milliseconds since 1970";
            exact.or_else(|| times(text, false)).ok_or_else(|| Failure::invalid(name, forms))
        };
        Ok(read("since", self.since.as_deref())?.start..read("until", self.until.as_deref())?.end)
    }
}
