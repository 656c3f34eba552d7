//! The responses of the routes that manage queues, resource groups, schedules and the policy.

use raftq_types::ids::WallMs;
use serde::{Deserialize, Serialize};

#[cfg(test)]
use crate::openapi::{schema, untyped};
use crate::{PolicyView, QueueRetentionView, ScheduleView};

/// A queue's settings after a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[allow(clippy::option_option, reason = "the response distinguishes an omitted end from null")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "QueuePause"))]
pub struct PauseResponse {
    pub name: String,
    pub paused: bool,
    /// When the pause expires. Absent unless the request had a duration.
    ///
    /// The inner `None` means that the pause has no end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Option<WallMs>>,
    /// Present only if the request set this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fair: Option<bool>,
    /// Present only if the request changed the retention.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<QueueRetentionView>,
}

/// The name whose statistics were removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Forgotten"))]
pub struct ResetResponse {
    pub forgotten: bool,
    pub name: String,
}

/// All schedules.
///
/// Clients that need only the due times use [`ScheduleDueView`] for `S`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ScheduleList"))]
pub struct ScheduleListResponse<S = ScheduleView> {
    pub schedules: Vec<S>,
}

/// When a schedule is next due.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ScheduleDueView {
    pub name: String,
    pub paused: bool,
    pub next_at: Option<u64>,
}

/// A schedule that was removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "RemovedSchedule"))]
pub struct ScheduleRemovedResponse {
    pub name: String,
    pub removed: bool,
}

/// The cluster policy after a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ChangedPolicy", deny_unknown_fields))]
#[cfg_attr(test, schemars(transform = schema::without_required))]
pub struct PolicyResponse {
    #[serde(flatten)]
    #[cfg_attr(test, schemars(with = "crate::PolicyRequest"))]
    pub policy: PolicyView,
    /// Present if the change had an effect that the request did not ask for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<untyped::PolicyNotice>"))]
    pub notice: Option<NoticeView>,
}

/// A warning about who can control the cluster.
///
/// A response also uses this type to report an effect of a change that the client did not request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "SecurityNote"))]
pub struct NoticeView {
    /// The kind of the note, such as `tokens_without_peer_tls`.
    pub code: String,
    /// The risk and its remedy.
    pub message: String,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn serialize_pause_without_duration_omits_until() {
        let response =
            |until| json!(PauseResponse { name: "mail".into(), paused: true, until, ..PauseResponse::default() });
        assert_eq!(response(None), json!({ "name": "mail", "paused": true }));
        assert_eq!(response(Some(None)), json!({ "name": "mail", "paused": true, "until": null }));
        assert_eq!(response(Some(Some(WallMs(5))))["until"], 5);
    }
}
