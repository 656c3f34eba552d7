//! Recognizes the responses of nodes that run an older release.

use raftq_api::ErrorBody;
use raftq_types::error_code::ErrorCode;

/// Whether the error rejects a field with this name, as an older release does with fields that it does not know.
pub fn rejects_field(error: &ErrorBody, name: &str) -> bool {
    let field = error.details.get("field").and_then(|field| field.as_str());
    error.code == ErrorCode::Invalid && field.and_then(|field| field.rsplit('.').next()) == Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_field_matches_nested_field_by_name() {
        let error = ErrorBody::new("invalid", "unknown field").with("field", "claim.largest_first");
        assert!(rejects_field(&error, "largest_first"));
        assert!(!rejects_field(&error, "first"));
    }
}
