//! A job as clients see it, field by field.
//!
//! The caller chooses the fields. Each field declares the rows that it needs ([`Field::source`]), and only those rows
//! are read.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    ids::{JobId, WallMs},
    job::{Attempt, Job, JobCounts, Json, Needs, OpResult, OpSpec, PRECEDING_OP, Payload, Reason, Spec, is_command},
    needs,
};
use serde::{
    Deserialize, Serialize, Serializer,
    ser::{SerializeMap, SerializeSeq},
};

use super::{job_actions::StatusName, job_fields::Field, job_record::BackoffRecord, op::OpDoc, title::title};
use crate::{
    NeedsSpec, WaitReasonView, attempt_error_line, attempt_process_started, attempt_signal,
    json::{number::to_seconds, raw::RawJson},
    to_amounts,
};

/// The data of one job, limited to what the client requested and what has been read so far.
#[derive(Clone, Debug)]
pub struct JobParts {
    pub job: Job,
    pub spec: Option<Arc<Spec>>,
    /// The effective resource requests used to pack jobs onto machines: as submitted, learned, or raised after a
    /// failure.
    pub needs: Needs,
    /// By op.
    pub results: BTreeMap<u32, OpResult>,
    /// By op, oldest first.
    pub attempts: BTreeMap<u32, Vec<Attempt>>,
    /// The submission's reasons come first.
    pub reasons: Vec<Reason>,
    pub progress: Option<Json>,
    pub checkpoint: Option<Json>,
    /// The jobs that this job waits for.
    pub blocked_by: Vec<Blocker>,
    /// Human-readable reasons why the job is waiting.
    pub held_by: Vec<String>,
    pub ready_at: Option<WallMs>,
    /// When the job's worker was last heard from.
    pub heard_at: Option<WallMs>,
    pub counts: JobCounts,
}

/// A job that another waits for.
#[derive(Clone, Debug, Serialize)]
pub struct Blocker {
    pub id: JobId,
    /// Absent if the job finished while the response was being built.
    pub status: Option<StatusName>,
    #[serde(skip)]
    pub queue: Option<Arc<str>>,
}

#[derive(Default, Deserialize)]
struct OpLimits {
    timeout_s: Option<serde_json::Number>,
    max_ram_mb: Option<u64>,
}

impl JobParts {
    pub fn new(job: Job) -> Self {
        Self {
            needs: needs::effective(&job.shape, None, |_, _| false, |_, _| false),
            job,
            spec: None,
            results: BTreeMap::new(),
            attempts: BTreeMap::new(),
            reasons: Vec::new(),
            progress: None,
            checkpoint: None,
            blocked_by: Vec::new(),
            held_by: Vec::new(),
            ready_at: None,
            heard_at: None,
            counts: JobCounts::default(),
        }
    }
}

/// The chosen fields of a job, as JSON.
pub struct JobDoc<'a> {
    parts: &'a JobParts,
    wait_reasons: &'a [WaitReasonView],
    fields: &'a [Field],
    similar: Option<u64>,
}

impl<'a> JobDoc<'a> {
    /// Leaves `wait_reasons` empty. To include the reasons, use [`JobDetails::to_doc`](crate::JobDetails::to_doc).
    pub fn new(parts: &'a JobParts, fields: &'a [Field]) -> Self {
        Self { parts, wait_reasons: &[], fields, similar: None }
    }

    pub(super) fn with_wait_reasons(self, wait_reasons: &'a [WaitReasonView]) -> Self {
        Self { wait_reasons, ..self }
    }

    /// Marks the job as an example of `count` similar ones.
    pub fn similar(mut self, count: u64) -> Self {
        self.similar = Some(count);
        self
    }
}

impl Serialize for JobDoc<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.fields.len()))?;
        // Few jobs have these counts, so a full job omits zeros. A caller that selects the field explicitly gets the
        // zero.
        let is_whole = self.fields.len() == Field::ALL.len();
        let is_left_out = |field: &&Field| is_whole && self.parts.count(**field) == Some(0);
        for field in self.fields.iter().filter(|field| !is_left_out(field)) {
            map.serialize_key(field.name())?;
            self.parts.write(*field, self.wait_reasons, &mut map)?;
        }
        if let Some(similar) = self.similar {
            map.serialize_entry("similar", &similar)?;
        }
        map.end()
    }
}

impl JobParts {
    fn write<M: SerializeMap>(
        &self,
        field: Field,
        wait_reasons: &[WaitReasonView],
        map: &mut M,
    ) -> Result<(), M::Error> {
        let (job, policy) = (&self.job, &*self.job.policy);
        match field {
            Field::Id => map.serialize_value(&job.id),
            Field::Queue => map.serialize_value(&job.shape.queue),
            Field::Status => map.serialize_value(&StatusName(job.status())),
            Field::State => map.serialize_value(&job.state()),
            Field::Gpus => map.serialize_value(self.gpus()),
            Field::Kind => map.serialize_value(&job.current_op().kind),
            Field::Priority => map.serialize_value(&job.priority()),
            Field::ResourceGroup => map.serialize_value(&policy.resource_group),
            Field::Unique => map.serialize_value(&job.extras().unique),
            Field::Limits => map.serialize_value(job.limits()),
            Field::EffectiveNeeds => map.serialize_value(&NeedsSpec::from(self.needs)),
            Field::NeedsOverride => map.serialize_value(&policy.needs_override),
            Field::LeaseMs => map.serialize_value(&policy.lease_ms),
            Field::OnFailure => map.serialize_value(&policy.on_failure.action()),
            Field::OnFailureRun => map.serialize_value(&policy.on_failure.command()),
            Field::RerunOnLoss => map.serialize_value(&policy.rerun_on_loss),
            Field::Retries => map.serialize_value(&policy.retries),
            Field::LostLimit => map.serialize_value(&policy.lost_limit),
            Field::Backoff => {
                map.serialize_value(&BackoffRecord { base_ms: policy.backoff_base_ms, cap_ms: policy.backoff_cap_ms })
            }
            Field::NoRetryAfterMs => map.serialize_value(&policy.no_retry_after_ms),
            Field::Attempts => map.serialize_value(&job.current_op().runs().attempts),
            Field::RetriesLeft => map.serialize_value(&job.retries_left(job.current())),
            Field::Lost => map.serialize_value(&job.current_op().runs().lost),
            Field::Worker => map.serialize_value(&job.lease().map(|lease| &lease.holder.worker)),
            Field::ReceivedAt => map.serialize_value(&job.received_at),
            Field::StartedAt => map.serialize_value(&job.started_at.time()),
            Field::RunStartedAt => map.serialize_value(&job.current_op().run_started_at()),
            Field::RunMs => map.serialize_value(&self.run_ms()),
            Field::PeakRamMb => map.serialize_value(&self.last_run().and_then(|attempt| attempt.peak_ram_mb)),
            Field::EndedAt => map.serialize_value(&job.ended_at.time()),
            Field::ChangedAt => map.serialize_value(&job.changed_at),
            Field::Archived => map.serialize_value(&job.archived),
            Field::Version => map.serialize_value(&job.version),
            Field::LogSerial => map.serialize_value(&job.extras().log_serial),
            Field::LogDropped => map.serialize_value(&job.extras().log_dropped),
            Field::Ops => map.serialize_value(&OpsDoc(self)),
            Field::Reasons => map.serialize_value(&ReasonsDoc(self)),
            Field::Progress => map.serialize_value(&self.progress.as_ref().map(RawJson)),
            Field::Checkpoint => map.serialize_value(&self.checkpoint.as_ref().map(RawJson)),
            Field::ExitCode => map.serialize_value(&self.last_attempt().and_then(|attempt| attempt.exit_code)),
            Field::FailReason => {
                map.serialize_value(&self.last_attempt().and_then(|attempt| attempt.fail_reason.as_deref()))
            }
            Field::ErrorLine => map.serialize_value(&self.error_summary()),
            Field::BlockedBy => map.serialize_value(&self.blocked_by),
            Field::HeldBy => map.serialize_value(&self.held_by),
            Field::Tenant => map.serialize_value(&job.shape.tenant),
            Field::Resources => map.serialize_value(&to_amounts(&job.shape.resources)),
            Field::MaxFails => map.serialize_value(&policy.max_fails),
            Field::GraceS => map.serialize_value(&policy.grace_ms.and_then(to_seconds)),
            Field::WaitReasons => map.serialize_value(wait_reasons),
            Field::Suspended => map.serialize_value(&job.wait.suspension),
            Field::FailedAt => map.serialize_value(&job.failed_at()),
            Field::ReplacedBy => map.serialize_value(&job.extras().replaced_by),
            Field::LeasePhase => map.serialize_value(&job.lease_phase()),
            Field::Signal => map.serialize_value(&self.last_attempt().and_then(attempt_signal)),
            Field::ProcessStarted => map.serialize_value(&self.last_attempt().and_then(attempt_process_started)),
            Field::ReadyAt => map.serialize_value(&self.ready_at),
            Field::Releases | Field::Buries | Field::Kicks | Field::StepCount => {
                map.serialize_value(&self.count(field))
            }
            Field::Name
            | Field::Title
            | Field::TimeoutS
            | Field::MaxRamMb
            | Field::Index
            | Field::Params
            | Field::Groups
            | Field::Needs
            | Field::Meta
            | Field::Comment
            | Field::SubmittedBy
            | Field::Parent
            | Field::KeepOutput => self.write_spec(field, map),
        }
    }

    fn count(&self, field: Field) -> Option<u32> {
        match field {
            Field::Releases => Some(self.counts.releases),
            Field::Buries => Some(self.counts.buries),
            Field::Kicks => Some(self.counts.kicks),
            Field::StepCount => Some(self.job.workflow().map_or(0, |workflow| workflow.steps)),
            _ => None,
        }
    }

    fn gpus(&self) -> &[Arc<str>] {
        let leased = self.job.lease().map(|lease| &lease.gpus);
        leased.or_else(|| self.last_attempt().map(|attempt| &attempt.gpus)).map_or(&[], Vec::as_slice)
    }

    /// Returns the last real attempt. Ops after a failed op only record that failure, so they are skipped.
    pub fn last_attempt(&self) -> Option<&Attempt> {
        let own = |attempt: &&Attempt| attempt.fail_reason.as_deref() != Some(PRECEDING_OP);
        self.attempts.values().rev().find_map(|attempts| attempts.iter().rev().find(own))
    }

    /// The op that had the last attempt.
    pub fn last_op(&self) -> Option<u32> {
        let own = |attempt: &Attempt| attempt.fail_reason.as_deref() != Some(PRECEDING_OP);
        self.attempts.iter().rev().find(|(_, attempts)| attempts.iter().any(own)).map(|(op, _)| *op)
    }

    /// Returns the last attempt, unless another one is in progress.
    fn last_run(&self) -> Option<&Attempt> {
        self.last_attempt().filter(|_| self.job.lease().is_none())
    }

    /// Returns the duration of the last attempt. Only the workers that run commands measure it themselves.
    fn run_ms(&self) -> Option<u64> {
        let attempt = self.last_run()?;
        attempt.wall_ms.or_else(|| Some(attempt.ended_at?.0.saturating_sub(attempt.started_at?.0)))
    }

    /// If the last attempt failed, returns the last line of its standard error, or else of the worker's error, or else
    /// of its standard output.
    pub fn error_line(&self) -> Option<&str> {
        self.last_attempt().filter(|attempt| attempt.fail_reason.is_some())?.error_texts().find_map(last_line)
    }

    /// Like [`Self::error_line`], but without escape sequences and control lines. This is the field `error_line`.
    pub fn error_summary(&self) -> Option<String> {
        attempt_error_line(self.last_attempt()?)
    }

    /// Returns the field `title`, if the spec has been read.
    pub fn title(&self) -> Option<String> {
        self.spec.as_deref().map(title)
    }

    /// Returns the limits of the current op. A command has them in its arguments.
    fn op_limits(&self, spec: &Spec) -> OpLimits {
        let current = self.job.current();
        let mut limits: OpLimits = match spec.ops.get(current) {
            Some(OpSpec { kind, payload: Payload::Args(args), .. }) if is_command(kind) => {
                serde_json::from_str(&args.0).unwrap_or_default()
            }
            _ => OpLimits::default(),
        };
        let limit_ms = self.job.policy.time_limits_ms.get(&(current as u32));
        limits.timeout_s = limits.timeout_s.or_else(|| to_seconds(*limit_ms?));
        limits
    }

    /// Fields that come from the spec alone.
    fn write_spec<M: SerializeMap>(&self, field: Field, map: &mut M) -> Result<(), M::Error> {
        let Some(spec) = self.spec.as_deref() else { return map.serialize_value(&()) };
        match field {
            Field::Name => map.serialize_value(&spec.name),
            Field::Title => map.serialize_value(&title(spec)),
            Field::TimeoutS => map.serialize_value(&self.op_limits(spec).timeout_s),
            Field::MaxRamMb => map.serialize_value(&self.op_limits(spec).max_ram_mb),
            Field::Index => map.serialize_value(&spec.index),
            Field::Params => map.serialize_value(&spec.params.as_ref().map(RawJson)),
            Field::Groups => map.serialize_value(&spec.groups),
            Field::Needs => map.serialize_value(&spec.needs.map(NeedsSpec::from)),
            Field::Meta => map.serialize_value(&spec.meta.as_ref().map(RawJson)),
            Field::Comment => map.serialize_value(&spec.comment),
            Field::SubmittedBy => map.serialize_value(&spec.submitted_by),
            Field::Parent => map.serialize_value(&spec.parent),
            Field::KeepOutput => map.serialize_value(&spec.keep_output),
            _ => map.serialize_value(&()),
        }
    }
}

/// The last line that is not empty.
pub fn last_line(text: &str) -> Option<&str> {
    text.lines().map(str::trim_end).rfind(|line| !line.trim().is_empty())
}

struct OpsDoc<'a>(&'a JobParts);

impl Serialize for OpsDoc<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.0.job.ops.len()))?;
        for index in 0..self.0.job.ops.len() {
            list.serialize_element(&OpDoc { parts: self.0, index })?;
        }
        list.end()
    }
}

struct ReasonsDoc<'a>(&'a JobParts);

#[derive(Serialize)]
struct ReasonDoc<'a> {
    source: &'a str,
    text: &'a str,
    at_ms: WallMs,
}

impl Serialize for ReasonsDoc<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let received_at = self.0.job.received_at;
        let mut list = serializer.serialize_seq(Some(self.0.reasons.len()))?;
        for reason in &self.0.reasons {
            // A reason given at submission has no timestamp, so it uses the job's.
            let at_ms = if reason.at == WallMs(0) { received_at } else { reason.at };
            list.serialize_element(&ReasonDoc { source: &reason.source, text: &reason.text, at_ms })?;
        }
        list.end()
    }
}
