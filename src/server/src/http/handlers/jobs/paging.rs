//! Parses the paging parameters of steps, streams and results.

use std::str::FromStr;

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
