//! The typed reasons why a job is not running.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::field_type::{DueMs, FieldType, Filterable, NestedFields, ValueKind, field_type_of, filterable};
#[cfg(test)]
use crate::openapi::schema;

/// One reason why a job is not running. The other fields depend on `code`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "WaitReason"))]
pub struct WaitReasonView {
    #[serde(flatten)]
    pub cause: WaitCause,
    /// The reason, for people. The wording can change.
    #[serde(default)]
    pub message: String,
}

filterable! {
    /// What keeps a job from running. Later releases can add codes. Only `why` reports `queue_position` and the codes
    /// after it.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(tag = "code", rename_all = "snake_case")]
    #[cfg_attr(test, derive(schemars::JsonSchema), schemars(transform = schema::open_enum))]
    pub enum WaitCause {
        /// This worker holds the job.
        Worker {
            worker: String,
        },
        /// A delay or a retry backoff has not expired.
        Delay {
            /// When the wait ends, in milliseconds since 1970.
            until: Option<u64> as DueMs,
        },
        StartTime {
            until: Option<u64> as DueMs,
        },
        Dependency {
            job: u64,
        },
        /// The job waits for a job that the caller's token cannot see.
        HiddenDependency,
        Group {
            group: String,
        },
        Failed,
        OnHold,
        /// The job is suspended because no known worker has the requested resources.
        Unschedulable,
        /// This worker failed to start the job.
        ExcludedWorker {
            worker: String,
        },
        QueuePaused,
        AllPaused,
        LimitFull {
            /// The limit group.
            limit: String,
            max: u32,
        },
        RateLimited {
            limit: String,
            /// Null if the group has no rate and was delayed.
            rate: Option<String>,
            until: u64 as DueMs,
        },
        /// The next slot of this limit group is reserved for another job.
        LimitReserved {
            limit: String,
        },
        /// This worker reserves capacity for the job.
        WorkerReserved {
            worker: String,
        },
        WorkerPaused,
        PoolInactive,
        NoWorker,
        NoFittingWorker,
        /// The job has suspended itself until the children of this step have ended.
        Children {
            step: String,
            /// The number of children that have not ended.
            pending: u32,
        },
        /// The job has suspended itself for a time.
        Sleep {
            step: String,
            until: Option<u64> as DueMs,
        },
        /// The job has suspended itself until it receives this signal.
        Signal {
            step: String,
            signal: String,
            until: Option<u64> as DueMs,
        },
        /// raftq postponed the job after a panic.
        InternalError,
        /// Other jobs come first. Only `why` reports this cause and the following causes.
        QueuePosition {
            /// The number of jobs that come first.
            ahead: u64,
        },
        /// The queue is fair, so the job waits for its tenant's turn.
        TenantTurn {
            tenant: Option<String>,
        },
        /// Running jobs use the named resources that the job requests.
        ResourcesBusy {
            resources: Vec<String>,
        },
        /// All slots that could run the job are in use.
        SlotsBusy {
            slots: u32,
        },
        /// No known worker has enough of this resource.
        InsufficientResource {
            resource: String,
        },
        /// The job is on hold because one of its groups has this many failed jobs.
        MaxFails {
            /// The job's failure limit.
            max_fails: u32,
        },
        /// The pool is not allowed to run commands.
        ExecDisabled,
        /// `raftq runners` reports the status of its batch system.
        BatchSystem {
            status: String,
        },
        /// A newer release sent the cause. Nodes never send this value.
        #[serde(other)]
        #[cfg_attr(test, schemars(skip))]
        Unknown,
    }
}

impl Filterable for WaitReasonView {
    fn field_type() -> FieldType {
        FieldType::required(ValueKind::Object(reason_fields))
    }
}

/// A reason has only the fields of its own cause, so all others are null.
fn reason_fields() -> NestedFields {
    let mut fields = vec![("code", String::field_type()), ("message", String::field_type())];
    for (name, field) in WaitCause::variant_fields() {
        if fields.iter().all(|(known, _)| *known != name) {
            fields.push((name, FieldType::nullable(field.kind)));
        }
    }
    fields
}

impl From<WaitCause> for WaitReasonView {
    fn from(cause: WaitCause) -> Self {
        Self { message: cause.to_string(), cause }
    }
}

/// The default message. Messages contain no times, because only the client knows its time zone.
impl fmt::Display for WaitCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Worker { worker } => write!(f, "running on worker {worker}"),
            Self::Delay { .. } => f.write_str("waiting for a delay to expire"),
            Self::StartTime { .. } => f.write_str("waiting for the start time"),
            Self::Dependency { job } => write!(f, "waiting for job {job}"),
            Self::HiddenDependency => f.write_str("waiting for a job that this token cannot access"),
            Self::Group { group } => write!(f, "waiting for group {group}"),
            Self::Failed => f.write_str("failed with no retries left"),
            Self::OnHold => f.write_str("on hold"),
            Self::Unschedulable => f.write_str("no known worker has the requested resources"),
            Self::ExcludedWorker { worker } => write!(f, "worker {worker} failed to start the job"),
            Self::QueuePaused => f.write_str("the queue is paused"),
            Self::AllPaused => f.write_str("all queues are paused"),
            Self::LimitFull { limit, max } => write!(f, "limit group {limit} is full (limit: {max})"),
            Self::RateLimited { limit, rate: Some(rate), .. } => {
                write!(f, "limit group {limit} is rate limited (rate: {rate})")
            }
            Self::RateLimited { limit, rate: None, .. } => write!(f, "limit group {limit} is delayed"),
            Self::LimitReserved { limit } => {
                write!(f, "the next slot of limit group {limit} is reserved for another job")
            }
            Self::WorkerReserved { worker } => write!(f, "worker {worker} is reserving capacity for the job"),
            Self::WorkerPaused => f.write_str("the workers that can run the job are paused"),
            Self::PoolInactive => f.write_str("the built-in pool is off (see `raftq pool`)"),
            Self::NoWorker => f.write_str("no known worker serves the job's queue and kind"),
            Self::NoFittingWorker => f.write_str("no active worker has the requested resources"),
            Self::Children { step, pending: 1 } => write!(f, "waiting for 1 child job of step {step}"),
            Self::Children { step, pending } => write!(f, "waiting for {pending} child jobs of step {step}"),
            Self::Sleep { step, .. } => write!(f, "sleeping in step {step}"),
            Self::Signal { signal, .. } => write!(f, "waiting for signal {signal}"),
            Self::InternalError => f.write_str("postponed after an internal error; see the node logs"),
            Self::TenantTurn { tenant: Some(tenant) } => write!(f, "waiting for the turn of tenant {tenant}"),
            Self::TenantTurn { tenant: None } => f.write_str("waiting for its turn in a fair queue"),
            Self::ResourcesBusy { resources } => write!(f, "waiting for resources in use: {}", resources.join(", ")),
            Self::QueuePosition { ahead: 1 } => f.write_str("1 job is ahead in the queue"),
            Self::QueuePosition { ahead } => write!(f, "{ahead} jobs are ahead in the queue"),
            Self::SlotsBusy { slots: 1 } => f.write_str("the only slot is busy"),
            Self::SlotsBusy { slots } => write!(f, "all {slots} slots are busy"),
            Self::InsufficientResource { resource } => write!(f, "no known worker has enough {resource}"),
            Self::MaxFails { max_fails } => write!(f, "the job's group reached its failure limit ({max_fails})"),
            Self::ExecDisabled => f.write_str("the pool is not allowed to run commands"),
            Self::BatchSystem { status } => write!(f, "batch system: {status}"),
            Self::Unknown => f.write_str("waiting"),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn serialize_reason_puts_code_beside_fields() {
        let reason = WaitReasonView::from(WaitCause::Dependency { job: 7 });
        assert_eq!(json!(reason), json!({ "code": "dependency", "job": 7, "message": "waiting for job 7" }));
        assert_eq!(WaitReasonView::deserialize(json!(reason)).unwrap(), reason);
    }

    #[test]
    fn decode_code_of_newer_release_keeps_message() {
        let reason = WaitReasonView::deserialize(json!({ "code": "later", "x": 1, "message": "m" })).unwrap();
        assert_eq!(reason.cause, WaitCause::Unknown);
        assert_eq!(&*reason.message, "m");
    }
}
