//! The details that describe the typed cause of a rejection.

use raftq_types::refusal::{BatchLabel, Bound, ClaimCause, FieldCause, Refusal, StateCause};
use serde::{Deserialize, Serialize};
use serde_json::{Number, Value, json};

/// The cause of an `invalid`, `conflict`, `too_large` or `busy` error, and its values.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CauseDetails {
    /// Why the request was rejected, such as `out_of_range`. Later versions can add causes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// `malformed`: the expected syntax. `not_allowed`: the violated constraint. `limit_reached`: what is limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The lowest accepted value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min: Option<Number>,
    /// The highest accepted value, size in bytes or count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<Number>,
    /// The job that the error concerns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The schedule, worker, queue, group, step, token or idempotency key that the error concerns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// `version_mismatch`: the job's current version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// `dependency_rejected`: the position of the rejected job in the list, starting at 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<u64>,
    /// `dependency_cycle`: the first jobs of the cycle, each as `@NAME` or as its position in the list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cycle: Option<Vec<String>>,
    /// `dependency_failed` and `group_failed`: the status with which the dependency finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// `dependency_failed` and `group_failed`: the statuses that the job accepts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub required: Option<Vec<String>>,
    /// `needs_upgrade`: the feature that requires a higher feature level.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub feature: Option<String>,
}

impl CauseDetails {
    /// Returns empty details for a rejection without a typed cause.
    pub(super) fn of(refusal: &Refusal) -> Self {
        let mut details = Self::default();
        match refusal {
            Refusal::Field { cause, .. } => details.set_field_cause(cause),
            Refusal::State(cause) => details.set_state_cause(cause),
            Refusal::Claim { cause, .. } => details.set_claim_cause(cause),
            _ => {}
        }
        details
    }

    fn set_field_cause(&mut self, cause: &FieldCause) {
        self.cause = variant_name(cause);
        match cause {
            FieldCause::OutOfRange { min, max } | FieldCause::AmountOutOfRange { min, max } => {
                self.min = to_number(*min);
                self.max = to_number(*max);
            }
            FieldCause::InvalidLength { max } | FieldCause::TooLong { max } | FieldCause::TooMany { max } => {
                self.max = Some((*max).into());
            }
            FieldCause::Malformed { kind } => self.kind = variant_name(kind),
            FieldCause::NotAllowed { kind } => self.kind = variant_name(kind),
            FieldCause::QueueOutOfScope { queue: name, .. }
            | FieldCause::UnknownBatchName { name }
            | FieldCause::UnknownLimit { name } => {
                self.name = Some(name.to_string());
            }
            FieldCause::UnknownJob { id } | FieldCause::ReplacedTooOften { id } => self.id = Some(id.0),
            FieldCause::DependencyRejected { position } => self.position = Some(*position),
            FieldCause::DependencyCycle { cycle } => self.cycle = Some(cycle.jobs.iter().map(to_reference).collect()),
            _ => {}
        }
    }

    fn set_state_cause(&mut self, cause: &StateCause) {
        self.cause = variant_name(cause);
        if let StateCause::DependencyFailed { status, required, .. } | StateCause::GroupFailed { status, required } =
            cause
        {
            self.outcome = Some(status.name().to_owned());
            self.required = Some(required.names().into_iter().map(str::to_owned).collect());
        }

        match cause {
            StateCause::VersionMismatch { id, version, .. } => (self.id, self.version) = (Some(id.0), Some(*version)),
            StateCause::NewKeyTaken { id }
            | StateCause::OwnKeyTaken { id }
            | StateCause::KeyOfOtherTenant { id }
            | StateCause::KeyOfOtherKind { id }
            | StateCause::KeyOfOtherDirectory { id }
            | StateCause::KeyOfOtherUser { id }
            | StateCause::KeyOfEntity { id }
            | StateCause::KeyOfFailedJob { id }
            | StateCause::NotReplaceable { id }
            | StateCause::ParentUndone { id }
            | StateCause::Replaced { id }
            | StateCause::SenderEnded { id }
            | StateCause::DependencyFailed { id, .. } => self.id = Some(id.0),
            StateCause::IdempotencyKeyReused { name, .. }
            | StateCause::StepChanged { name }
            | StateCause::NoStep { name }
            | StateCause::StepNotWaiting { name }
            | StateCause::LimitExists { name }
            | StateCause::LimitBlocksJobs { name }
            | StateCause::LimitOfOtherQueues { name }
            | StateCause::ScheduleOfOtherQueue { name, .. }
            | StateCause::ScheduleChanged { name }
            | StateCause::OutboxOfOtherUser { name }
            | StateCause::NoOutbox { name }
            | StateCause::NoUniqueJob { name }
            | StateCause::NoBatch { group: name }
            | StateCause::AmbiguousCallback { group: name, .. }
            | StateCause::SeveralRuns { group: name }
            | StateCause::TokenExists { name }
            | StateCause::TokenRevoked { name }
            | StateCause::TokenStillValid { name }
            | StateCause::ScheduleExists { name }
            | StateCause::PoolNameTaken { name }
            | StateCause::WorkerNameTaken { name } => self.name = Some(name.to_string()),
            StateCause::LimitReached { kind, max } => (self.kind, self.max) = (variant_name(kind), Some((*max).into())),
            StateCause::TooManySteps { max }
            | StateCause::TooManySignals { max }
            | StateCause::WorkflowTooLarge { max }
            | StateCause::SpecTooLarge { max }
            | StateCause::JobTooLarge { max } => self.max = Some((*max).into()),
            StateCause::NeedsUpgrade { feature } => self.feature = Some(feature.to_string()),
            _ => {}
        }
    }

    fn set_claim_cause(&mut self, cause: &ClaimCause) {
        self.cause = variant_name(cause);
        match cause {
            ClaimCause::Dependency { id } => self.id = Some(id.0),
            ClaimCause::Group { name }
            | ClaimCause::QueuePaused { name }
            | ClaimCause::WorkerPaused { name }
            | ClaimCause::LimitFull { name } => self.name = Some(name.to_string()),
            _ => {}
        }
    }
}

/// Returns the name under which serde serializes an enum's variant.
fn variant_name(variant: &impl Serialize) -> Option<String> {
    match json!(variant) {
        Value::String(name) => Some(name),
        Value::Object(tagged) => tagged.into_iter().next().map(|(name, _)| name),
        _ => None,
    }
}

fn to_number(bound: Bound) -> Option<Number> {
    match bound {
        Bound::Integer(number) => Some(number.into()),
        Bound::Thousandths(milli) if milli.is_multiple_of(1000) => Some((milli / 1000).into()),
        Bound::Thousandths(milli) => Number::from_f64(milli as f64 / 1000.0),
    }
}

fn to_reference(label: &BatchLabel) -> String {
    match label {
        BatchLabel::Name(name) => format!("@{name}"),
        BatchLabel::Position(position) => position.to_string(),
    }
}
