//! The `[pool]` settings that describe this node's machine. Unlike the other pool settings, they are not replicated.

use std::str::FromStr;

use raftq_worker::{
    parse_variable_name,
    resources::{NamedSupply, ResourceConfig},
};
use serde::Deserialize;

use super::{ConfigError, RawPool, macros::Kind};

/// The value of `pool.gpus`: `"auto"`, `"0,1"`, `[0, 1]` or a list of UUIDs.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(untagged, expecting = "invalid pool.gpus: expected \"auto\" or a list of device IDs")]
pub enum RawGpus {
    Text(String),
    Indexes(Vec<u32>),
    Ids(Vec<String>),
}

/// What this node offers to jobs while it is the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolMachineSettings {
    pub resources: ResourceConfig,
    /// The additional variables that commands inherit from the node.
    pub pass_env: Vec<String>,
}

impl Kind for RawGpus {
    fn parse(_: &'static str, text: &str) -> Result<Self, ConfigError> {
        Ok(Self::Text(text.to_owned()))
    }
}

impl RawGpus {
    fn to_text(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::Indexes(indexes) => indexes.iter().map(u32::to_string).collect::<Vec<_>>().join(","),
            Self::Ids(ids) => ids.join(","),
        }
    }
}

impl RawPool {
    /// Empty values are ignored, so that a drop-in file or a variable can clear a setting.
    pub(super) fn machine_settings(&self) -> Result<PoolMachineSettings, ConfigError> {
        let gpus = self.gpus.as_ref().map(RawGpus::to_text);
        let gpus = parse_each("pool.gpus", gpus.iter(), FromStr::from_str)?.pop();
        let named = parse_each("pool.resources", self.resources.iter().flatten(), NamedSupply::from_str)?;
        Ok(PoolMachineSettings {
            resources: ResourceConfig::new(gpus, &named).map_err(|message| ConfigError::PoolResources { message })?,
            pass_env: parse_each("pool.pass_env", self.pass_env.iter().flatten(), parse_variable_name)?,
        })
    }
}

fn parse_each<'a, T, E: std::fmt::Display>(
    key: &str,
    texts: impl Iterator<Item = &'a String>,
    parse: impl Fn(&str) -> Result<T, E>,
) -> Result<Vec<T>, ConfigError> {
    let invalid = |text: &str, why: E| ConfigError::PoolResources { message: format!("invalid {key} '{text}': {why}") };
    texts.filter(|text| !text.is_empty()).map(|text| parse(text).map_err(|why| invalid(text, why))).collect()
}
