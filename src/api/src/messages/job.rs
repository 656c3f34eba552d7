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

use super::{
    job_actions::StatusName,
    job_fields::{Field, FieldDisplay},
    op::{OpDoc, ResultDoc},
    title::title,
};
use crate::{BlockerRecord, JobState, WaitReasonView, attempt_error_line, json::number::to_seconds};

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
    pub ready_at: Option<WallMs>,
    /// When the job's worker was last heard from.
    pub heard_at: Option<WallMs>,
    pub counts: JobCounts,
    /// Why the job is waiting.
    pub wait_reasons: Vec<WaitReasonView>,
    /// The states of the jobs in `blocked_by`.
    pub blocker_states: BTreeMap<JobId, JobState>,
    /// The latest job of the chain, if this job has continued.
    pub latest_continuation: Option<JobId>,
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
pub(super) struct OpLimits {
    pub timeout_s: Option<serde_json::Number>,
    pub max_ram_mb: Option<u64>,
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
            ready_at: None,
            heard_at: None,
            counts: JobCounts::default(),
            wait_reasons: Vec::new(),
            blocker_states: BTreeMap::new(),
            latest_continuation: None,
        }
    }

    /// Selects the fields to serialize.
    pub fn select<'a>(&'a self, fields: &'a [Field]) -> JobDoc<'a> {
        JobDoc { parts: self, fields, similar: None }
    }
}

/// The chosen fields of a job, as JSON.
pub struct JobDoc<'a> {
    pub(super) parts: &'a JobParts,
    fields: &'a [Field],
    similar: Option<u64>,
}

impl JobDoc<'_> {
    pub(super) fn blockers(&self) -> Vec<BlockerRecord> {
        let records = self.parts.blocked_by.iter().map(|blocker| BlockerRecord {
            id: blocker.id,
            status: blocker.status.map(|status| status.0.into()),
            state: self.parts.blocker_states.get(&blocker.id).copied().map(Into::into),
        });
        records.collect()
    }

    fn is_whole(&self) -> bool {
        self.fields.len() >= Field::ALL.len() - Field::ONLY_BY_NAME.len()
    }

    /// Returns the fields that accompany the selected ones.
    fn implied_fields(&self) -> [&'static [Field]; 2] {
        // A client that reads the status must learn that another job continues the work.
        let has_continued = self.parts.job.continued_as().is_some() && self.fields.contains(&Field::Status);
        let links: &[Field] = if has_continued { &[Field::ContinuedAs, Field::LatestContinuation] } else { &[] };

        // A key often stands in for a name.
        let has_key = self.parts.spec.as_ref().is_some_and(|spec| spec.key.is_some());
        let key: &[Field] = if has_key && self.fields.contains(&Field::Name) { &[Field::Key] } else { &[] };
        [links, key]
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
        let is_whole = self.is_whole();
        let implied = self.implied_fields().into_iter().flatten().filter(|field| !self.fields.contains(field));

        for &field in self.fields.iter().chain(implied) {
            let value = FieldValue { doc: self, field };
            // A caller that selects a count explicitly gets the zero.
            let is_omitted = value.is_omitted_null() || (is_whole && value.is_omitted_zero());
            if !is_omitted {
                map.serialize_entry(field.name(), &value)?;
            }
        }

        if let Some(similar) = self.similar {
            map.serialize_entry("similar", &similar)?;
        }
        map.end()
    }
}

struct FieldValue<'a> {
    doc: &'a JobDoc<'a>,
    field: Field,
}

impl FieldValue<'_> {
    fn is_omitted_null(&self) -> bool {
        self.field.display().contains(&FieldDisplay::OmitNull)
            && serde_json::to_value(self).is_ok_and(|value| value.is_null())
    }

    fn is_omitted_zero(&self) -> bool {
        self.field.display().contains(&FieldDisplay::OmitZero)
            && serde_json::to_value(self).is_ok_and(|value| value == 0 || value == false)
    }
}

impl Serialize for FieldValue<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.field.write(self.doc, serializer)
    }
}

impl JobParts {
    pub(super) fn gpus(&self) -> &[Arc<str>] {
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
    pub(super) fn last_run(&self) -> Option<&Attempt> {
        self.last_attempt().filter(|_| self.job.lease().is_none())
    }

    /// Returns the duration of the last attempt. Only the workers that run commands measure it themselves.
    pub(super) fn run_ms(&self) -> Option<u64> {
        let attempt = self.last_run()?;
        attempt.wall_ms.or_else(|| Some(attempt.ended_at?.0.saturating_sub(attempt.started_at?.0)))
    }

    /// If the last attempt failed, returns the worker's summary, or else the last line of its standard error, of the
    /// worker's error or of its standard output, without escape sequences. This is the field `error_line`.
    pub fn error_summary(&self) -> Option<String> {
        attempt_error_line(self.last_attempt()?)
    }

    /// Returns the field `title`, if the spec has been read.
    pub fn title(&self) -> Option<String> {
        self.spec.as_deref().map(title)
    }

    /// Returns the limits of the current op. A command has them in its arguments.
    pub(super) fn op_limits(&self, spec: &Spec) -> OpLimits {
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
}

/// The last line that is not empty.
pub fn last_line(text: &str) -> Option<&str> {
    text.lines().map(str::trim_end).rfind(|line| !line.trim().is_empty())
}

pub(super) struct OpsDoc<'a>(pub &'a JobParts);

impl Serialize for OpsDoc<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.0.job.ops.len()))?;
        for index in 0..self.0.job.ops.len() {
            list.serialize_element(&OpDoc { parts: self.0, index })?;
        }
        list.end()
    }
}

#[derive(Serialize)]
pub(super) struct OutcomeDoc<'a> {
    result: Option<ResultDoc<'a>>,
    error: Option<&'a str>,
    summary: Option<&'a str>,
}

impl<'a> OutcomeDoc<'a> {
    pub(super) fn of(parts: &'a JobParts) -> Self {
        let attempt = parts.last_attempt();
        Self {
            result: parts.results.get(&(parts.job.ops.len() as u32 - 1)).map(ResultDoc),
            error: attempt.and_then(|attempt| attempt.error.as_deref()),
            summary: attempt.and_then(|attempt| attempt.summary.as_deref()),
        }
    }
}

pub(super) struct ReasonsDoc<'a>(pub &'a JobParts);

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
