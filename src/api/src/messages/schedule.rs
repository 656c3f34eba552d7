//! Schedules: the definition that a user sends, and what the API shows of a schedule.

use std::sync::Arc;

#[cfg(test)]
use raftq_types::limits;
use raftq_types::{
    command,
    ids::{Index, JobId, WallMs},
    job::{self, Json},
    refusal::Refusal,
    schedule::{self, Missed, NextSlot, Overlap, SlotOutcome, Timing},
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{schedule_runs::ScheduleRunView, submit::encode_environment};
#[cfg(test)]
use crate::endpoints::EditRequest;
#[cfg(test)]
use crate::openapi::schema;
use crate::{
    Patch,
    error::ErrorBody,
    json::{object, unknown_fields},
    spec::Spec,
};

/// The default time zone of a cron expression.
const TIME_ZONE_DEFAULT: &str = "UTC";

/// The full definition of a schedule. Requires `cron` or `every_ms`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ScheduleEntry"))]
#[cfg_attr(test, schemars(extend("required" = ["spec"])))]
pub struct ScheduleRequest {
    /// Minute, hour, day of the month, month, day of the week, as in a crontab. Or @hourly, @daily, @midnight, @weekly,
    /// @monthly, @yearly.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(max = 200)))]
    pub cron: Option<Box<str>>,
    /// The IANA time zone of `cron`. The default is UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Name>"))]
    pub time_zone: Option<Box<str>>,
    /// The interval between occurrences, instead of `cron`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = limits::SCHEDULE_EVERY_MS_MIN, max = limits::DELAY_MS_MAX)))]
    pub every_ms: Option<u64>,
    #[serde(deserialize_with = "object::or_absent")]
    pub missed: Missed,
    #[serde(deserialize_with = "object::or_absent")]
    pub overlap: Overlap,
    /// If absent, an existing schedule keeps the setting, and a new schedule is not paused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
    /// Rejects the request with `conflict` if the schedule exists.
    #[serde(deserialize_with = "object::or_absent")]
    pub if_absent: bool,
    /// Rejects the request with `conflict` and the cause `deployed` if a deploy owns or has removed the schedule.
    #[serde(skip_serializing_if = "std::ops::Not::not", deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub unless_deployed: bool,
    /// The job to submit at each occurrence.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "object::optional")]
    #[cfg_attr(test, schemars(with = "Spec"))]
    pub spec: Option<Box<Spec>>,
    /// With `overlap: skip`, also skips an occurrence while the batches of an earlier run are in progress.
    #[serde(skip_serializing_if = "std::ops::Not::not", deserialize_with = "object::or_absent")]
    pub whole_run: bool,
}

/// Changes to a schedule. An absent field leaves its setting unchanged.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ScheduleEdit"))]
pub struct ScheduleEditRequest {
    /// Replaces the timing, together with `time_zone`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cron: Option<Box<str>>,
    /// The IANA time zone of `cron`. The default is UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<Box<str>>,
    /// Replaces the timing, instead of `cron`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missed: Option<Missed>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overlap: Option<Overlap>,
    /// Accompanies `overlap: skip`, as in a definition.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub whole_run: bool,
    /// Changes to the job's spec, as in an edit of a job.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<EditRequest>"))]
    pub spec: Option<Box<RawValue>>,
}

impl ScheduleEditRequest {
    /// Returns the edit without its spec, and the patch from which to build that spec.
    #[doc(hidden)]
    pub fn into_parts(self) -> Result<(command::ScheduleEdit, Option<Patch>), Refusal> {
        let Self { cron, time_zone, every_ms, missed, overlap, whole_run, spec } = self;
        check_whole_run(whole_run, overlap)?;

        let sets_timing = cron.is_some() || time_zone.is_some() || every_ms.is_some();
        let timing = ScheduleRequest { cron, time_zone, every_ms, ..ScheduleRequest::default() };
        let timing = sets_timing.then(|| timing.timing()).transpose()?;

        let patch = spec.map(|spec| Patch::read(spec.get().as_bytes()).map_err(|refusal| refusal.within("spec")));
        let patch = patch.map(|patch| patch?.only_for_spec("spec")).transpose()?;
        let overlap = overlap.map(|overlap| (overlap, whole_run));
        Ok((command::ScheduleEdit { timing, missed, overlap, spec: None }, patch))
    }
}

fn check_whole_run(whole_run: bool, overlap: Option<Overlap>) -> Result<(), Refusal> {
    if whole_run && overlap != Some(Overlap::Skip) {
        return Err(Refusal::invalid("whole_run", "requires `overlap` to be `skip`"));
    }
    Ok(())
}

/// A decoded definition, and the environment that has to be stored before it.
pub struct ScheduleDefinition {
    pub definition: command::Definition,
    pub environment: Option<(u128, Json)>,
}

impl ScheduleRequest {
    /// Checks the form only. The calendar checks whether the timing makes sense.
    pub fn into_queue(self) -> Result<ScheduleDefinition, Refusal> {
        check_whole_run(self.whole_run, Some(self.overlap))?;

        let timing = self.timing()?;
        let Some(mut spec) = self.spec else {
            return Err(Refusal::invalid("spec", "expected the spec of the schedule's jobs"));
        };

        let environment = spec.environment.take();
        let environment = environment.as_ref().map(encode_environment).transpose();
        let environment = environment.map_err(|refusal| refusal.within("spec"))?;
        let spec = spec.into_queue().map_err(|refusal| refusal.within("spec"))?;
        let spec = job::Spec { environment: environment.as_ref().map(|(digest, _)| *digest), ..spec };

        let definition = command::Definition {
            timing,
            missed: self.missed,
            overlap: self.overlap,
            whole_run: self.whole_run,
            paused: self.paused,
            spec: Arc::new(spec),
        };
        Ok(ScheduleDefinition { definition, environment })
    }

    fn timing(&self) -> Result<Timing, Refusal> {
        match (&self.cron, self.every_ms, &self.time_zone) {
            (Some(_), Some(_), _) => Err(Refusal::invalid("every_ms", "expected cron or every_ms, not both")),
            (None, None, _) => Err(Refusal::invalid("cron", "expected cron or every_ms")),
            (None, Some(_), Some(_)) => Err(Refusal::invalid("time_zone", "applies only to cron, not to every_ms")),
            (None, Some(ms), None) => Ok(Timing::Every { ms }),
            (Some(expression), None, zone) => Ok(Timing::Cron {
                expression: expression.clone(),
                time_zone: zone.clone().unwrap_or_else(|| TIME_ZONE_DEFAULT.into()),
            }),
        }
    }
}

/// A schedule. Times are milliseconds since 1970.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Schedule"))]
pub struct ScheduleView {
    pub name: Arc<str>,
    /// Minute, hour, day of the month, month, day of the week, as in a crontab. Or @hourly, @daily, @midnight, @weekly,
    /// @monthly, @yearly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cron: Option<Box<str>>,
    /// The IANA time zone of `cron`. The default is UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<Box<str>>,
    /// The interval between occurrences, instead of `cron`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = limits::SCHEDULE_EVERY_MS_MIN, max = limits::DELAY_MS_MAX)))]
    pub every_ms: Option<u64>,
    pub missed: Missed,
    pub overlap: Overlap,
    pub paused: bool,
    /// The next occurrence. Null while the schedule is paused, and briefly after a definition.
    pub next_at: Option<u64>,
    /// The next few occurrences. Omitted from lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Vec<u64>>,
    /// The outcome of the last occurrence.
    pub last: Option<TakenView>,
    pub last_job: Option<JobId>,
    /// Up to 20 recent jobs that the responding node has seen, newest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recent_jobs: Vec<JobId>,
    /// The number of occurrences that submitted a job.
    pub submitted: u64,
    /// The number of occurrences that submitted no job.
    pub skipped: u64,
    /// The user that submits the schedule's jobs.
    pub created_by: Box<str>,
    pub created_at: u64,
    pub defined_at: u64,
    pub version: Index,
    /// Warnings for the owner, such as clock skew. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Box<str>>,
    /// The job to submit at each occurrence. Omitted from lists.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "unknown_fields::ignore")]
    #[cfg_attr(test, schemars(with = "Option<Spec>"))]
    pub spec: Option<Box<Spec>>,
    /// The application whose deploys own the schedule. Omitted if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub application: Option<Arc<str>>,
    /// The newest run of up to 20 latest occurrences, oldest first. A list of over 100 schedules has fewer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs: Option<Vec<ScheduleRunView>>,
    /// The recent occurrences that have submitted no job and have not been backfilled, oldest first. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped_runs: Vec<TakenView>,
    /// Whether `overlap: skip` also considers the batches of earlier runs. Omitted if false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub whole_run: Option<bool>,
}

/// The outcome of a schedule's occurrence.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Slot"))]
pub struct TakenView {
    /// When the occurrence was due.
    pub slot_at: u64,
    /// When the occurrence was processed.
    pub taken_at: u64,
    /// `existed`: a live job had the unique key. `overlapped`: the previous job was still waiting or running. `missed`:
    /// the cluster was down, had no leader, or was drained.
    #[cfg_attr(test, schemars(extend("enum" = ["submitted", "existed", "overlapped", "missed", "refused"])))]
    pub outcome: Box<str>,
    /// The submitted job, or the job that prevented the submission.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobId>,
    /// Why the job was rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorBody>,
}

/// The job that was submitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RunAnswer {
    pub id: JobId,
    /// Whether another job had the unique key, so that no job was created.
    pub existed: bool,
}

impl ScheduleView {
    pub fn new(name: Arc<str>, schedule: &schedule::Schedule) -> Self {
        let (cron, time_zone, every_ms) = match &schedule.timing {
            Timing::Cron { expression, time_zone } => (Some(expression.clone()), Some(time_zone.clone()), None),
            Timing::Every { ms } => (None, None, Some(*ms)),
        };
        Self {
            name,
            cron,
            time_zone,
            every_ms,
            missed: schedule.missed,
            overlap: schedule.overlap,
            paused: schedule.paused,
            next_at: match schedule.next {
                NextSlot::Slot(WallMs(at)) => Some(at),
                NextSlot::Unplanned | NextSlot::Never => None,
            },
            next: None,
            last: schedule.last.as_ref().map(TakenView::from),
            last_job: schedule.last_job,
            recent_jobs: Vec::new(),
            submitted: schedule.submitted,
            skipped: schedule.skipped,
            created_by: schedule.created_by.clone(),
            created_at: schedule.created_at.0,
            defined_at: schedule.defined_at.0,
            version: schedule.version,
            notes: Vec::new(),
            spec: None,
            application: None,
            runs: None,
            skipped_runs: Vec::new(),
            whole_run: None,
        }
    }
}

impl From<&schedule::Taken> for TakenView {
    fn from(taken: &schedule::Taken) -> Self {
        let (outcome, job, error) = match &taken.outcome {
            SlotOutcome::Submitted(job) => ("submitted", Some(*job), None),
            SlotOutcome::Existed(job) => ("existed", Some(*job), None),
            SlotOutcome::Overlapped(job) => ("overlapped", Some(*job), None),
            SlotOutcome::Missed => ("missed", None, None),
            SlotOutcome::Refused(refusal) => ("refused", None, Some(ErrorBody::from(refusal))),
        };
        Self { slot_at: taken.slot.0, taken_at: taken.at.0, outcome: outcome.into(), job, error }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode;

    #[track_caller]
    fn check(text: &str, field: &str) {
        let refusal = decode::<ScheduleRequest>(text.as_bytes()).and_then(|request| request.into_queue().map(drop));
        match refusal {
            Err(Refusal::Invalid { field: named, .. }) => assert_eq!(&*named, field, "{text}"),
            other => panic!("{text}: {other:?}"),
        }
    }

    #[test]
    fn invalid_definition_is_rejected_by_field() {
        check(r#"{"spec": {"sleep": 1}}"#, "cron");
        check(r#"{"cron": "@daily", "every_ms": 5000, "spec": {"sleep": 1}}"#, "every_ms");
        check(r#"{"every_ms": 5000, "time_zone": "UTC", "spec": {"sleep": 1}}"#, "time_zone");
        check(r#"{"every_ms": 5000}"#, "spec");
        check(r#"{"every_ms": 5000, "spec": {"queue": "q"}}"#, "spec.ops");
        check(r#"{"every_ms": 5000, "spec": {"sleep": 1, "colour": 2}}"#, "spec.colour");
        check(r#"{"every_ms": 5000, "missed": "twice", "spec": {"sleep": 1}}"#, "missed");
    }

    #[test]
    fn decode_stores_environment_separately() {
        let text = r#"{"every_ms": 5000, "spec": {"shell": "env", "environment": {"A": "b"}}}"#;
        let decoded = decode::<ScheduleRequest>(text.as_bytes()).and_then(ScheduleRequest::into_queue).expect(text);
        let (digest, value) = decoded.environment.expect("the request has one");
        assert_eq!(decoded.definition.spec.environment, Some(digest));
        assert_eq!(&*value.0, r#"{"A":"b"}"#);
    }
}
