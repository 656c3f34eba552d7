//! Parses the paging parameters of steps, streams and results.

use std::{str::FromStr, time::Duration};

use raftq_api::WAIT_MS_MAX;
use tokio::time::Instant;

use crate::{http::error::ApiError, views::jobs::page::PAGE_ENTRIES_MAX};

pub fn parse_cursor<C: FromStr + Default>(after: Option<&str>) -> Result<C, ApiError> {
    let cursor = after.map(str::parse).transpose().map(Option::unwrap_or_default);
    cursor.map_err(|_| ApiError::invalid("after", "expected the `next` value of the previous page"))
}

pub fn parse_limit(limit: Option<usize>) -> Result<usize, ApiError> {
    match limit.unwrap_or(PAGE_ENTRIES_MAX) {
        limit @ 1..=PAGE_ENTRIES_MAX => Ok(limit),
        _ => Err(ApiError::invalid("limit", "expected 1 to 1000 entries per page")),
    }
}

/// Returns when a request's wait ends.
pub fn parse_wait(wait_ms: Option<u64>) -> Result<Instant, ApiError> {
    match wait_ms.unwrap_or(0) {
        wait_ms @ 0..=WAIT_MS_MAX => Ok(Instant::now() + Duration::from_millis(wait_ms)),
        _ => Err(ApiError::invalid("wait_ms", "expected at most 60000; repeat the request to wait longer")),
    }
}
