//! Deploys, which replace the schedules and limits that an application has declared.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    deploy::{DeclaredLimit, DeclaredQueue, DeployChange},
    limits::truncate_for_quote,
    rate::Rate,
    refusal::Refusal,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[cfg(test)]
use crate::openapi::schema;
use crate::{PauseRequest, ScheduleRequest, json::object};

/// Everything that an application declares.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Deploy"))]
pub struct DeployRequest {
    /// The schedules by name, without `if_absent` and `unless_deployed`.
    #[serde(deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(with = "BTreeMap<Arc<str>, crate::ScheduleRequest>"))]
    pub schedules: BTreeMap<Arc<str>, ScheduleRequest>,
    /// The limit groups by name. Each has a concurrency limit such as `4`, a rate such as `50/s`, or a list with both.
    #[serde(deserialize_with = "object::or_absent")]
    pub limits: BTreeMap<Arc<str>, DeclaredLimitSpec>,
    /// The settings of queues by name, without `paused` and `for_ms`. They require the role `admin`, and `prune` never
    /// removes them.
    #[serde(deserialize_with = "object::or_absent", skip_serializing_if = "BTreeMap::is_empty")]
    pub queues: BTreeMap<Arc<str>, PauseRequest>,
    /// Removes what the application declared before and no longer declares.
    #[serde(deserialize_with = "object::or_absent")]
    pub prune: bool,
    /// Reports the changes without making them.
    #[serde(deserialize_with = "object::or_absent")]
    pub dry_run: bool,
}

/// A concurrency limit, a rate, or a list with one of each.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DeclaredLimitSpec(pub Value);

#[cfg(test)]
schema::implement!(DeclaredLimitSpec, |_| {
    let single = serde_json::json!({ "type": ["string", "integer"] });
    serde_json::json!({ "anyOf": [single, { "type": "array", "items": single }] })
});

/// What a deploy has changed, or would change.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Deployed"))]
pub struct DeployResponse {
    /// The schedules, the limit groups and then the queues, each sorted by name.
    pub changes: Vec<DeployChange>,
}

impl DeployRequest {
    pub fn declared_queues(&self) -> Result<BTreeMap<Arc<str>, DeclaredQueue>, Refusal> {
        let mut queues = BTreeMap::new();
        for (name, settings) in &self.queues {
            // Every deploy would otherwise undo an operator's decision.
            if settings.paused.is_some() || settings.for_ms.is_some() {
                let hint = "a deploy cannot pause or resume a queue: use `raftq pause` or `raftq resume`";
                return Err(Refusal::invalid(format!("queues.{}", truncate_for_quote(name)), hint));
            }
            let retention = settings.retention_change().unwrap_or_default();
            queues.insert(name.clone(), DeclaredQueue { fair: settings.fair, retention });
        }
        Ok(queues)
    }
}

impl DeclaredLimitSpec {
    pub fn parse(&self, name: &str) -> Result<DeclaredLimit, Refusal> {
        let parts = self.0.as_array().map_or(std::slice::from_ref(&self.0), Vec::as_slice);
        let mut limit = DeclaredLimit::default();
        let checked = match parts {
            [] => Err("expected a concurrency limit, a rate or both".to_owned()),
            _ => parts.iter().try_for_each(|part| add_part(&mut limit, part)),
        };
        checked.map(|()| limit).map_err(|message| Refusal::invalid(format!("limits.{name}"), message))
    }
}

fn add_part(limit: &mut DeclaredLimit, part: &Value) -> Result<(), String> {
    let text = part.as_str().map_or_else(|| part.to_string(), str::to_owned);
    let invalid = |cause: &str| format!("invalid limit '{}': {cause}", truncate_for_quote(&text));
    let is_repeated = if text.contains('/') {
        limit.rate.replace(text.parse::<Rate>().map_err(|error| invalid(&error.to_string()))?).is_some()
    } else {
        let expected = "expected a nonnegative integer, or a rate such as 5/s";
        limit.max.replace(text.parse().map_err(|_| invalid(expected))?).is_some()
    };
    if is_repeated { Err(invalid("expected at most one concurrency limit and one rate")) } else { Ok(()) }
}
