//! The responses of the routes that manage queues, resource groups, schedules and the policy.

use raftq_types::ids::WallMs;
use serde::{Deserialize, Serialize};

use crate::{PolicyView, ScheduleView};

/// The response of `PUT /v1/queues/{name}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[allow(clippy::option_option, reason = "the response distinguishes an omitted end from null")]
pub struct PauseResponse {
    pub name: String,
    pub paused: bool,
    /// When the pause ends. Omitted unless the request had a duration, and null if the pause has no end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Option<WallMs>>,
    /// Omitted unless the request set the field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fair: Option<bool>,
}

/// The response of resetting a queue's counters or a resource group's measurements.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResetResponse {
    pub forgotten: bool,
    pub name: String,
}

/// The response of `GET /v1/schedules`. Clients that need only the due times use [`ScheduleDueView`] for `S`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ScheduleListResponse<S = ScheduleView> {
    pub schedules: Vec<S>,
}

/// When a schedule is next due. Unlike [`ScheduleView`], this type decodes schedules with options of later releases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ScheduleDueView {
    pub name: String,
    pub paused: bool,
    pub next_at: Option<u64>,
}

/// The response of `DELETE /v1/schedules/{name}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScheduleRemovedResponse {
    pub name: String,
    pub removed: bool,
}

/// The response of `PUT /v1/policy`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyResponse {
    #[serde(flatten)]
    pub policy: PolicyView,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notice: Option<NoticeView>,
}

/// A message that accompanies a response, such as an effect of a change that the client did not request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NoticeView {
    pub code: String,
    pub message: String,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn serialize_pause_without_duration_omits_until() {
        let response = |until| json!(PauseResponse { name: "mail".into(), paused: true, until, fair: None });
        assert_eq!(response(None), json!({ "name": "mail", "paused": true }));
        assert_eq!(response(Some(None)), json!({ "name": "mail", "paused": true, "until": null }));
        assert_eq!(response(Some(Some(WallMs(5))))["until"], 5);
    }
}
