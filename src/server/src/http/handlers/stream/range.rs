//! Range requests and their validators (RFC 9110, sections 13.1.5 and 14).

use axum::http::{HeaderMap, Method, header};

/// One range of bytes. Offsets refer to the original stream, even if some of its bytes are missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ByteRange {
    /// The first byte, and optionally the last byte.
    From(u64, Option<u64>),
    Last(u64),
}

impl ByteRange {
    /// The range to serve, or `None` to serve everything. `etag` is the stream's strong validator, if it has one.
    pub fn requested(method: &Method, headers: &HeaderMap, etag: Option<&str>) -> Option<Self> {
        // A date or a weak validator never equals `etag`, so neither matches.
        let is_unchanged = headers
            .get(header::IF_RANGE)
            .is_none_or(|validator| etag.is_some_and(|etag| validator.as_bytes() == etag.as_bytes()));
        if method != Method::GET || !is_unchanged {
            return None;
        }
        Self::parse(headers.get(header::RANGE)?.to_str().ok()?)
    }

    /// Returns `None` for multiple ranges and for other units, which a server may ignore.
    fn parse(text: &str) -> Option<Self> {
        let (first, last) = text.trim().strip_prefix("bytes=")?.split_once('-')?;
        match (first.trim(), last.trim()) {
            ("", last) => Some(Self::Last(last.parse().ok()?)),
            (first, "") => Some(Self::From(first.parse().ok()?, None)),
            (first, last) => {
                let first = first.parse().ok()?;
                let last = last.parse().ok()?;
                (first <= last).then_some(Self::From(first, Some(last)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_accepts_only_a_single_byte_range() {
        for (text, expected) in [
            ("bytes=0-99", Some(ByteRange::From(0, Some(99)))),
            ("bytes=100-", Some(ByteRange::From(100, None))),
            ("bytes=-500", Some(ByteRange::Last(500))),
            ("bytes=5-4", None),
            ("bytes=0-1,4-5", None),
            ("lines=0-1", None),
            ("bytes=-", None),
        ] {
            assert_eq!(ByteRange::parse(text), expected, "{text}");
        }
    }
}
