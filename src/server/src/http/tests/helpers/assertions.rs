//! Checks of responses. A failure reports the line of the test, the request and the response's body.

use serde_json::Value;

use crate::http::tests::TestResponse;

impl TestResponse {
    #[track_caller]
    pub fn json(&self) -> Value {
        match serde_json::from_str(&self.text) {
            Ok(body) => body,
            Err(error) => panic!("{}: {error}: {}", self.request, self.text),
        }
    }

    /// Asserts status 200 and returns the JSON body.
    #[track_caller]
    pub fn ok(&self) -> Value {
        self.assert_status(200);
        self.json()
    }

    #[track_caller]
    pub fn code(&self) -> String {
        let body = self.json();
        let Some(code) = body["error"]["code"].as_str() else { panic!("{}: no error: {body}", self.request) };
        code.to_owned()
    }

    #[track_caller]
    pub fn error_details(&self) -> Value {
        self.json()["error"]["details"].clone()
    }

    /// Returns the header's value, or an empty string if the header is missing.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("the header is ASCII"))
    }

    /// Returns the index of the log entry that the response reflects.
    #[track_caller]
    pub fn log_index(&self) -> u64 {
        let (_, index) = self.header("raftq-index").rsplit_once('.').expect("the header has the form CLUSTER.N");
        index.parse().expect("the index is a number")
    }

    #[track_caller]
    pub fn assert_status(&self, status: u16) {
        assert_eq!(self.status.as_u16(), status, "{}: {:.2000}", self.request, self.text);
    }

    #[track_caller]
    pub fn assert_error(&self, status: u16, code: &str) {
        self.assert_status(status);
        assert_eq!(self.code(), code, "{}: {}", self.request, self.text);
    }

    /// Asserts that the request was rejected because of this field, parameter or header.
    #[track_caller]
    pub fn assert_invalid(&self, field: &str) {
        self.assert_error(400, "invalid");
        assert_eq!(self.error_details()["field"], field, "{}: {}", self.request, self.text);
    }

    #[track_caller]
    pub fn assert_header(&self, name: &str, value: &str) {
        assert_eq!(self.header(name), value, "{}: header {name}", self.request);
    }

    #[track_caller]
    pub fn assert_contains(&self, part: &str) {
        assert!(self.text.contains(part), "{}: cannot find {part:?} in {}", self.request, self.text);
    }

    #[track_caller]
    pub fn assert_lacks(&self, part: &str) {
        assert!(!self.text.contains(part), "{}: found {part:?} in {}", self.request, self.text);
    }
}

#[track_caller]
pub fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "cannot find {part:?} in {text}");
}

#[track_caller]
pub fn assert_lacks(text: &str, part: &str) {
    assert!(!text.contains(part), "found {part:?} in {text}");
}

/// Accessors that fail the test if a JSON value has another type.
pub trait ExpectJson {
    fn number(&self) -> u64;
    fn text(&self) -> &str;
    fn items(&self) -> &[Value];
    /// Returns the `id` of each item.
    fn ids(&self) -> Vec<u64>;
}

impl ExpectJson for Value {
    #[track_caller]
    fn number(&self) -> u64 {
        let Some(number) = self.as_u64() else { panic!("expected an unsigned integer: {self}") };
        number
    }

    #[track_caller]
    fn text(&self) -> &str {
        let Some(text) = self.as_str() else { panic!("expected a string: {self}") };
        text
    }

    #[track_caller]
    fn items(&self) -> &[Value] {
        let Some(items) = self.as_array() else { panic!("expected an array: {self}") };
        items
    }

    #[track_caller]
    fn ids(&self) -> Vec<u64> {
        self.items()
            .iter()
            .map(|item| item["id"].as_u64().unwrap_or_else(|| panic!("expected an ID: {item}")))
            .collect()
    }
}
