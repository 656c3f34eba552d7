//! Parses a job's requests for named resources. The cluster validates names and ranges.

use raftq_api::Amount;

/// Parses `NAME=AMOUNT`. A bare name requests one unit, which is also how a job requests a label.
pub fn parse_request(text: &str) -> Result<(String, Amount), String> {
    let (name, amount) = text.split_once('=').unwrap_or((text, "1"));
    if name.is_empty() {
        return Err(format!("invalid resource '{text}': expected NAME or NAME=AMOUNT, such as license=2"));
    }
    Ok((name.to_owned(), amount.parse()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_request_without_amount_requests_one_unit() {
        for (text, expected) in [("avx512", "avx512 1"), ("io=4", "io 4"), ("gpu=.25", "gpu 0.25")] {
            assert_eq!(parse_request(text).map(|(name, amount)| format!("{name} {amount}")).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn parse_invalid_request_fails() {
        for text in ["", "=1", "io=", "io=-1", "io=NaN", "io=inf", "io=many"] {
            assert!(parse_request(text).is_err(), "{text}");
        }
    }
}
