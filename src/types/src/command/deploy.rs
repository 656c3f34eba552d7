//! What a deploy declares about limit groups and queues, and what it reports (docs/guides/production.md).

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{rate::Rate, retention::RetentionChange};

/// The settings that an application declares for a limit group. An operator can set the other one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredLimit {
    pub max: Option<u32>,
    pub rate: Option<Rate>,
}

/// The settings that an application declares for a queue. The others stay unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredQueue {
    pub fair: Option<bool>,
    pub retention: RetentionChange,
}

/// What a deploy can declare.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum DeployedType {
    Schedule,
    Limit,
    Queue,
}

/// What a deploy does with one name. `obsolete`: the application no longer declares it, but `prune` is false.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum DeployAction {
    Create,
    Update,
    Unchanged,
    Remove,
    Obsolete,
}

/// The effect of a deploy on one schedule, limit group or queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct DeployChange {
    #[serde(rename = "type")]
    pub item_type: DeployedType,
    pub name: Arc<str>,
    pub action: DeployAction,
}
