//! The messages with which a form learns what its values mean, before it saves them.

use serde::{Deserialize, Serialize};

/// Values as a user has typed them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ParseQuery {
    /// A duration, such as `1h30m`. A bare number means seconds.
    pub duration: Option<String>,
    /// A retention period, which is a duration with a unit, or `never`.
    pub period: Option<String>,
    /// A whole number, such as `2,000,000`.
    pub count: Option<String>,
    /// A cron expression.
    pub cron: Option<String>,
    /// The IANA time zone of `cron`. The default is UTC.
    pub time_zone: Option<String>,
}

/// The meaning of the values that the request has.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ParsedValues"))]
pub struct ParseResponse {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
    /// Omitted for `never`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub period_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The next few occurrences of `cron`, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<Vec<u64>>,
}

/// What a change of the policy would do.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PolicyPreview {
    /// The resulting archive age, which a new delete age can lower. Null means never.
    pub archive_after_ms: Option<u64>,
    /// The number of jobs that would be old enough to delete. Those that an unfinished job needs stay until it ends.
    pub would_delete: u64,
}
