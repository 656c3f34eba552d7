//! A spec and its ops as a submitter writes them (docs/reference/jobs.md, Job specs).
//!
//! Every field is optional, and an absent one has its default. An op's arguments are in `args`, or `exec` and `sleep`
//! have them as fields of the op or of the job. One flat type covers all forms, because serde's tagged and flattened
//! types would copy every value first.

pub mod command_key;
// Small modules that several others use.
pub mod exec_args;
pub mod from_model;
pub mod inline_environment;
mod limit_groups;
mod op_args;
pub mod redact;
pub mod resources;
pub mod run_as;
mod submit_dir;
mod to_model;

use std::{collections::BTreeMap, fmt, sync::Arc};

use raftq_types::{
    ids::JobId,
    job::{FinalStatuses, JobRef, OnConflict, OnFailure},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser::SerializeSeq};
use serde_json::{Number, value::RawValue};

use self::resources::ResourceAmounts;
use super::json::{
    number::{Cores, Priority, float_to_integer},
    object,
};

/// A job to submit.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Spec {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Box<str>>,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "object::or_absent")]
    pub groups: Vec<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource_group: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<Priority>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unique: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unique_until: Option<UniqueUntil>,
    /// What happens if another job has the unique key. Like `unique_until`, this option is not stored with the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_conflict: Option<OnConflict>,
    /// The party on whose behalf the job runs. The default is the submitting user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Arc<str>>,
    /// Puts the job on hold once this many jobs of one of its groups have failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_fails: Option<u32>,
    /// `"etl:5"` and `"smtp:5/s"` create the group if it is absent.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "object::or_absent")]
    pub limits: Vec<Box<str>>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "object::optional")]
    pub needs: Option<NeedsSpec>,
    /// Named resources, such as `gpu`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "object::or_absent")]
    pub resources: ResourceAmounts,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub needs_override: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<OnFailure>,
    /// The command to run if the job fails, instead of the cluster's. An empty string disables it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure_run: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rerun_on_loss: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_limit: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "object::optional")]
    pub backoff: Option<Backoff>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_retry_after_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_at_ms: Option<u64>,
    /// A small JSON object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub meta: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comment: Option<Box<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Box<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_output: Option<bool>,
    /// The submitter's environment, which commands inherit. Jobs with the same environment share one stored copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub environment: Option<BTreeMap<String, String>>,
    /// The name by which other jobs in the batch refer to this one.
    #[serde(rename = "as", skip_serializing_if = "Option::is_none")]
    pub batch_name: Option<Box<str>>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "object::optional_list")]
    pub ops: Option<Vec<OpSpec>>,
    // The remaining fields are the short form of a job with one op.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "object::or_absent")]
    pub depends: Vec<Depends>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub args: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<Body>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub argv: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shell: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cwd: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub env: Option<BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stdin_file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stdout_file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stderr_file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_s: Option<Number>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_ram_mb: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub env_file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_as: Option<String>,
    /// In seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sleep: Option<Number>,
}

/// One op of a job: `kind` with `args` or `body`, or the fields of `exec` or `sleep` instead of `args`.
///
/// The command fields are duplicated in [`Spec`], because serde's `flatten` would copy each value and a macro cannot
/// expand to fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct OpSpec {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<Priority>,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "object::or_absent")]
    pub depends: Vec<Depends>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub args: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<Body>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub argv: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shell: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cwd: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub env: Option<BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stdin_file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stdout_file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stderr_file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_s: Option<Number>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_ram_mb: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub env_file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_as: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none", alias = "seconds")]
    pub sleep: Option<Number>,
}

/// A job's resource requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NeedsSpec {
    #[serde(deserialize_with = "object::or_absent")]
    pub cores: Cores,
    #[serde(deserialize_with = "object::or_absent")]
    pub ram_mb: u64,
    #[serde(deserialize_with = "object::or_absent")]
    pub disk_mb: u64,
    #[serde(deserialize_with = "object::or_absent")]
    pub time_s: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Backoff {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cap_ms: Option<u64>,
}

/// Until when a job keeps its unique key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UniqueUntil {
    Start,
    End,
}

/// An opaque body: text, or `{"base64": "..."}`. It is returned in the same form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    Text(Box<str>),
    Binary(Vec<u8>),
}

/// `[job, [statuses]]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Depends {
    pub on: JobRef,
    pub accept: FinalStatuses,
}

impl Serialize for Body {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use base64::{Engine, engine::general_purpose::STANDARD};
        match self {
            Body::Text(text) => serializer.serialize_str(text),
            Body::Binary(bytes) => Base64 { base64: STANDARD.encode(bytes) }.serialize(serializer),
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Base64 {
    base64: String,
}

impl<'de> Deserialize<'de> for Body {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(BodyVisitor)
    }
}

struct BodyVisitor;

impl<'de> de::Visitor<'de> for BodyVisitor {
    type Value = Body;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string, or {\"base64\": \"...\"}")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Body, E> {
        Ok(Body::Text(text.into()))
    }

    fn visit_map<A: de::MapAccess<'de>>(self, map: A) -> Result<Body, A::Error> {
        use base64::{Engine, engine::general_purpose::STANDARD};
        let Base64 { base64 } = Base64::deserialize(de::value::MapAccessDeserializer::new(map))?;
        STANDARD.decode(base64).map(Body::Binary).map_err(|error| de::Error::custom(format!("invalid base64: {error}")))
    }
}

impl Serialize for Depends {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut pair = serializer.serialize_seq(Some(2))?;
        match &self.on {
            JobRef::Id(id) => pair.serialize_element(id)?,
            JobRef::Back(back) => pair.serialize_element(&-i64::from(*back))?,
            JobRef::Named(name) => pair.serialize_element(&format!("@{name}"))?,
            JobRef::Group(name) => pair.serialize_element(&format!("{GROUP}{name}"))?,
        }
        pair.serialize_element(&status_names(self.accept))?;
        pair.end()
    }
}

fn status_names(accept: FinalStatuses) -> Vec<&'static str> {
    [("success", accept.success), ("error", accept.error), ("canceled", accept.canceled)]
        .into_iter()
        .filter_map(|(name, listed)| listed.then_some(name))
        .collect()
}

impl<'de> Deserialize<'de> for Depends {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(DependsVisitor)
    }
}

struct DependsVisitor;

impl<'de> de::Visitor<'de> for DependsVisitor {
    type Value = Depends;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[job, [statuses]]")
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut pair: A) -> Result<Depends, A::Error> {
        let Some(DependencyTarget(on)) = pair.next_element()? else {
            return Err(de::Error::custom("expected [job, [statuses]]"));
        };
        let accept = pair.next_element::<Vec<Box<str>>>()?.unwrap_or_default();
        if pair.next_element::<de::IgnoredAny>()?.is_some() {
            return Err(de::Error::custom("expected [job, [statuses]] with no further elements"));
        }
        Ok(Depends { on, accept: parse_accepted_statuses(&accept).map_err(de::Error::custom)? })
    }
}

fn parse_accepted_statuses(names: &[Box<str>]) -> Result<FinalStatuses, String> {
    let mut accept = FinalStatuses::default();
    for name in names {
        match &**name {
            "success" => accept.success = true,
            "error" => accept.error = true,
            "canceled" => accept.canceled = true,
            other => return Err(format!("invalid final status '{other}': expected success, error or canceled")),
        }
    }
    Ok(accept)
}

/// The prefix of a group name in a dependency.
const GROUP: &str = "group:";

/// The first element of a dependency.
struct DependencyTarget(JobRef);

impl<'de> Deserialize<'de> for DependencyTarget {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(DependencyTargetVisitor)
    }
}

struct DependencyTargetVisitor;

impl de::Visitor<'_> for DependencyTargetVisitor {
    type Value = DependencyTarget;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a job ID, -k for the kth preceding job in this batch, \"@name\" or \"group:name\"")
    }

    fn visit_u64<E: de::Error>(self, id: u64) -> Result<DependencyTarget, E> {
        match id {
            0 => Err(E::custom("job IDs start at 1")),
            id => Ok(DependencyTarget(JobRef::Id(JobId(id)))),
        }
    }

    fn visit_i64<E: de::Error>(self, back: i64) -> Result<DependencyTarget, E> {
        match u32::try_from(back.unsigned_abs()) {
            Ok(back) => Ok(DependencyTarget(JobRef::Back(back))),
            Err(_) => Err(E::custom("the relative position is out of range")),
        }
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<DependencyTarget, E> {
        match float_to_integer(number) {
            Some(id) if id >= 0 => self.visit_u64(id as u64),
            Some(back) => self.visit_i64(back),
            None => Err(E::invalid_type(de::Unexpected::Float(number), &self)),
        }
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<DependencyTarget, E> {
        match name.strip_prefix('@') {
            Some(name) if !name.is_empty() => Ok(DependencyTarget(JobRef::Named(name.into()))),
            _ => match name.strip_prefix(GROUP) {
                Some(group) => Ok(DependencyTarget(JobRef::Group(group.into()))),
                None => Err(E::custom("expected \"@name\" for a job of the same batch, or \"group:name\" for a group")),
            },
        }
    }
}
