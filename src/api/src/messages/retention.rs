//! The retention settings of a queue.

use raftq_types::retention::{Deletion, QueueRetention};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use serde_json::Value;

#[cfg(test)]
use crate::openapi::schema;

const NEVER: &str = "never";

/// How long after finishing a job is deleted: a number of milliseconds, or `"never"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteAfter {
    Ms(u64),
    Never,
}

#[cfg(test)]
schema::implement!(DeleteAfter, |_| {
    serde_json::json!({ "anyOf": [{ "type": "integer", "minimum": 0 }, { "type": "string", "enum": [NEVER] }] })
});

/// A queue's own retention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "QueueRetention"))]
pub struct QueueRetentionView {
    /// How long after finishing a job is deleted, or `never`. Null if the cluster's policy applies.
    pub delete_after_ms: Option<DeleteAfter>,
    /// How long a failed job waits for a retry before it finishes. Null means forever.
    pub finish_failed_after_ms: Option<u64>,
    /// How many failed jobs can wait for a retry. Null means any number.
    pub failed_jobs_max: Option<u64>,
}

impl Serialize for DeleteAfter {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Ms(age_ms) => serializer.serialize_u64(*age_ms),
            Self::Never => serializer.serialize_str(NEVER),
        }
    }
}

impl<'de> Deserialize<'de> for DeleteAfter {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        let parsed = if value == NEVER { Some(Self::Never) } else { value.as_u64().map(Self::Ms) };
        parsed.ok_or_else(|| D::Error::custom("expected a nonnegative integer or \"never\""))
    }
}

impl From<DeleteAfter> for Deletion {
    fn from(age: DeleteAfter) -> Self {
        match age {
            DeleteAfter::Ms(age_ms) => Self::AfterMs(age_ms),
            DeleteAfter::Never => Self::Never,
        }
    }
}

impl From<QueueRetention> for QueueRetentionView {
    fn from(retention: QueueRetention) -> Self {
        let delete_after_ms = retention.deletion.map(|deletion| match deletion {
            Deletion::AfterMs(age_ms) => DeleteAfter::Ms(age_ms),
            Deletion::Never => DeleteAfter::Never,
        });
        let QueueRetention { finish_failed_after_ms, failed_jobs_max, .. } = retention;
        Self { delete_after_ms, finish_failed_after_ms, failed_jobs_max }
    }
}
