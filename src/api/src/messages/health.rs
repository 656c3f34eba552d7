//! The responses of GET /v1/health, /healthz and /readyz.

use raftq_types::ids::JobId;
use serde::{Deserialize, Serialize};

use super::{cluster_status::MemberView, queue_admin::NoticeView};
#[cfg(test)]
use crate::openapi::schema;

/// The cluster's health.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Health"))]
pub struct HealthResponse {
    /// `critical` means that jobs are rejected or do not run, or that one more failure would cause this.
    #[cfg_attr(test, schemars(with = "String", extend("enum" = ["ok", "warning", "critical"])))]
    pub level: HealthLevel,
    /// The most severe problem, or a statement that the cluster is healthy.
    pub text: String,
    /// The problems, most severe first.
    pub problems: Vec<HealthProblemView>,
    /// Warnings about who can control the cluster. They do not affect `level` or `text`.
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub notes: Vec<NoticeView>,
    /// As the leader sees them.
    pub members: Vec<MemberView>,
}

/// The severity of a problem. More severe levels sort first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthLevel {
    /// Jobs are rejected or don't run, or one more failure would cause that.
    Critical,
    /// An operator should investigate.
    Warning,
    Ok,
    /// The level is missing or comes from a newer release. Nodes never send this value.
    #[default]
    #[serde(other)]
    Unknown,
}

/// A problem that affects the cluster's health.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Problem"))]
pub struct HealthProblemView {
    #[cfg_attr(test, schemars(with = "String", extend("enum" = ["warning", "critical"])))]
    pub level: HealthLevel,
    /// For programs: no_leader, disks_low, disks_full, member_silent, member_behind, members_change, setup, cluster,
    /// clocks, full, nearly_full, closed, all_paused, queue_paused, no_worker, job_too_large, pool_off, commands,
    /// buried, attempts_failing, worker_silent, worker_stuck, worker_trouble, gpu_suspected, gpus_paused, job_unclaimed,
    /// schedule_blocked, schedule_missed, diverged, undo_failed, relay_stopped, relay_behind, outbox_rejected, output,
    /// overloaded, tokens, tokens_expiring, certificate, plaintext, ca_rotation, fault, or unknown if a check could not be
    /// performed.
    pub code: String,
    /// A complete sentence.
    pub text: String,
    /// The affected member. `queue` and `job` likewise identify an affected queue or job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// The affected queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// The affected job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<JobId>,
    /// The kinds of the affected functions. Omitted if empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub kinds: Vec<String>,
}

impl HealthProblemView {
    /// Returns a problem that refers to no particular member, queue or job.
    pub fn new(level: HealthLevel, code: &str, text: String) -> Self {
        Self { level, code: code.to_owned(), text, ..Self::default() }
    }

    /// Returns a problem of the level [`HealthLevel::Critical`].
    pub fn critical(code: &str, text: String) -> Self {
        Self::new(HealthLevel::Critical, code, text)
    }

    /// Returns a problem of the level [`HealthLevel::Warning`].
    pub fn warning(code: &str, text: String) -> Self {
        Self::new(HealthLevel::Warning, code, text)
    }
}

/// The process is alive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Alive"))]
pub struct LivenessResponse {
    pub ok: bool,
}

/// Whether the node can serve requests. If tokens are required, an unauthenticated client gets only `ready`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Ready"))]
pub struct ReadinessResponse {
    /// The leader's node ID.
    pub leader: Option<u64>,
    /// Why the node is not ready.
    pub problem: Option<String>,
    pub ready: bool,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn decode_missing_or_new_level_is_unknown() {
        for body in [json!({}), json!({ "level": "notice", "added_later": 1 })] {
            let health: HealthResponse = serde_json::from_value(body).unwrap();
            assert_eq!(health.level, HealthLevel::Unknown);
        }
    }
}
