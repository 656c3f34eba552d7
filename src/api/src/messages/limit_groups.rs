//! The requests and responses of `/v1/limits`.

use std::sync::Arc;

use raftq_types::{
    command::{Command, LimitChange},
    ids::WallMs,
    limits::truncate_for_quote,
    rate::Rate,
    refusal::Refusal,
};
use serde::{Deserialize, Serialize};

use super::settings::given;

/// The body of `PUT /v1/limits/{name}`. An absent field leaves its setting unchanged, and `null` removes the setting.
/// Nodes before feature level 11 accept only `max` ([`crate::LimitRequest`]).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[allow(clippy::option_option, reason = "absent leaves a setting unchanged, and null removes the setting")]
pub struct EditLimitRequest {
    #[serde(deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub max: Option<Option<u32>>,
    /// For example, `100/m`.
    #[serde(deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub rate: Option<Option<String>>,
    /// Blocks the group for this long. 0 ends a delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
}

/// A limit group. Extends [`crate::LimitView`] with the group's rate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LimitGroupView {
    pub name: Arc<str>,
    /// Null if any number of jobs can run concurrently.
    pub max: Option<u32>,
    pub running: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<String>,
    /// When the rate or a delay next allows a claim. Omitted unless the group is blocked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked_until: Option<WallMs>,
}

/// The response of `GET /v1/limits`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LimitListResponse {
    pub limits: Vec<LimitGroupView>,
}

impl EditLimitRequest {
    /// Converts the request to a command. A request with only `max` works at every feature level.
    pub fn into_command(self, name: Arc<str>) -> Result<Command, Refusal> {
        match self {
            Self { max: None, rate: None, delay_ms: None } => {
                Err(Refusal::invalid("max", "expected at least one of max, rate and delay_ms"))
            }
            Self { max: Some(max), rate: None, delay_ms: None } => Ok(Command::Limit { name, max }),
            Self { max, rate, delay_ms } => {
                let rate = rate.map(|rate| rate.as_deref().map(parse_rate).transpose()).transpose()?;
                Ok(Command::EditLimit { name, change: LimitChange { max, rate, delay_ms } })
            }
        }
    }
}

fn parse_rate(text: &str) -> Result<Rate, Refusal> {
    text.parse()
        .map_err(|error| Refusal::invalid("rate", format!("invalid rate '{}': {error}", truncate_for_quote(text))))
}
