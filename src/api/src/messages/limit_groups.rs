//! The requests and responses of `/v1/limits`.

use std::sync::Arc;

#[cfg(test)]
use raftq_types::limits;
use raftq_types::{
    command::{Command, LimitChange},
    ids::WallMs,
    limits::truncate_for_quote,
    rate::Rate,
    refusal::Refusal,
};
use serde::{Deserialize, Serialize};

use super::settings::given;
#[cfg(test)]
use crate::openapi::schema;

/// Changes to a limit group. At least one field is required, and an absent field leaves its setting unchanged. The
/// last limit of a group stays until no live job names the group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[allow(clippy::option_option, reason = "absent leaves a setting unchanged, and null removes the setting")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "SetLimit", extend("required" = [])))]
pub struct EditLimitRequest {
    /// The concurrency limit. Null removes the limit.
    #[serde(deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = u32::MAX), transform = schema::nullable))]
    pub max: Option<Option<u32>>,
    /// COUNT/PERIOD, such as `5/s`, `100/m` or `20/10s`. Null removes the rate.
    #[serde(deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(transform = schema::nullable))]
    pub rate: Option<Option<String>>,
    /// Blocks the group for this long. 0 ends a delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::DELAY_MS_MAX)))]
    pub delay_ms: Option<u64>,
    /// Rejects the request with `conflict` if the group has a concurrency limit or a rate.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub if_absent: bool,
}

/// A limit group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Limit"))]
pub struct LimitGroupView {
    pub name: Arc<str>,
    /// The concurrency limit. Null means unlimited.
    pub max: Option<u32>,
    /// The number of running jobs in the group.
    pub running: u32,
    /// For example, `100/m`. Omitted if the group has no rate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<String>,
    /// When the rate or a delay next allows a claim. Omitted unless the group is blocked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked_until: Option<WallMs>,
    /// The application whose deploys own the group. Omitted if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub application: Option<Arc<str>>,
    /// Whether a removed limit still applies, because live jobs name the group. Omitted if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub removed: bool,
}

/// All limit groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LimitList"))]
pub struct LimitListResponse {
    pub limits: Vec<LimitGroupView>,
    /// The `after` parameter for the next page. Omitted on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

impl EditLimitRequest {
    /// Converts the request to a command. A request with only `max` works at every feature level.
    pub fn into_command(self, name: Arc<str>) -> Result<Command, Refusal> {
        match self {
            Self { max: None, rate: None, delay_ms: None, .. } => {
                Err(Refusal::invalid("max", "expected at least one of max, rate and delay_ms"))
            }
            Self { max: Some(max), rate: None, delay_ms: None, if_absent: false } => Ok(Command::Limit { name, max }),
            Self { max, rate, delay_ms, if_absent } => {
                let rate = rate.map(|rate| rate.as_deref().map(parse_rate).transpose()).transpose()?;
                let change = LimitChange { max, rate, delay_ms };
                Ok(if if_absent { Command::CreateLimit { name, change } } else { Command::EditLimit { name, change } })
            }
        }
    }
}

fn parse_rate(text: &str) -> Result<Rate, Refusal> {
    text.parse()
        .map_err(|error| Refusal::invalid("rate", format!("invalid rate '{}': {error}", truncate_for_quote(text))))
}
