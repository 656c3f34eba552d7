//! GET /v1/parse: gives the web UI the parsers of the CLI, so that a value means the same in both.

use std::time::Duration;

use raftq_api::endpoints::{ParseQuery, ParseResponse};
use raftq_calendar::{Calendar, definition, duration};
use raftq_types::{ids::WallMs, limits, refusal::Refusal, schedule::Timing, units};

use crate::http::{
    error::ApiError,
    request::{
        ApiRequest,
        params::QueryParams,
        response::{JsonResponse, JsonResult},
    },
};

const OCCURRENCES_SHOWN: usize = 3;

pub async fn parse(QueryParams(query): QueryParams<ParseQuery>, call: ApiRequest) -> JsonResult<ParseResponse> {
    let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let now = call.now();
    let time_zone = query.time_zone.as_deref().unwrap_or("UTC");

    let response = ParseResponse {
        duration_ms: parse_field("duration", query.duration, duration::parse_duration)?.map(milliseconds),
        period_ms: parse_field("period", query.period, duration::parse_retention)?.flatten().map(milliseconds),
        count: parse_field("count", query.count, units::parse_count)?,
        next: query.cron.map(|cron| next_occurrences(&cron, time_zone, now)).transpose()?,
    };
    Ok(JsonResponse::json(&response))
}

fn parse_field<T>(
    field: &str,
    text: Option<String>,
    parser: fn(&str) -> Result<T, String>,
) -> Result<Option<T>, ApiError> {
    text.map(|text| parser(&text).map_err(|message| ApiError::invalid(field, &message))).transpose()
}

fn next_occurrences(cron: &str, time_zone: &str, now: WallMs) -> Result<Vec<u64>, Refusal> {
    limits::check_text("cron", Some(cron), limits::NAME_BYTES_MAX)?;
    let timing = Timing::Cron { expression: definition::to_stored_form(cron)?.into(), time_zone: time_zone.into() };
    let calendar = Calendar::from_timing(&timing, now)?;

    let slots = std::iter::successors(calendar.next_after(now), |slot| calendar.next_after(*slot));
    Ok(slots.take(OCCURRENCES_SHOWN).map(|slot| slot.0).collect())
}
