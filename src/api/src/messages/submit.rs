//! Submissions: a batch, or a single spec.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    applied::{SubmitOutcome, Submitted},
    command::{BatchItem, Command},
    cycles::reject_in_request as reject_cycles,
    ids::JobId,
    job::{self, Json, OnConflict},
    limits,
    refusal::Refusal,
};
use serde::{Deserialize, Deserializer, Serialize, de::IgnoredAny};
use serde_json::value::RawValue;
use xxhash_rust::xxh3::xxh3_128;

use super::files::FileRecord;
#[cfg(test)]
use crate::openapi::schema;
use crate::{
    error::ErrorBody,
    json::{
        decode::{decode, decode_exact, is_object},
        object,
    },
    spec::{
        Spec,
        command_key::revision_digest,
        exec_args::check_lengths,
        inline_environment::{self, Environment},
    },
};

/// The specs of a larger batch are decoded and converted one at a time, because they are several times larger before
/// their conversion.
const EAGER_BYTES_MAX: usize = 1 << 20;

/// A batch of specs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SubmitRequest {
    #[serde(deserialize_with = "object::list")]
    pub jobs: Vec<Spec>,
    #[serde(default, deserialize_with = "object::or_absent")]
    pub atomic: bool,
    /// Skips jobs whose unique key belongs to a successful job, until that job is deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", deserialize_with = "object::or_absent")]
    pub once: bool,
    /// The default environment for jobs that do not specify one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<Environment>,
}

#[cfg(test)]
schema::implement!(SubmitRequest as "Submission", |generator| serde_json::json!({
    "description": "A single job or a list.",
    "oneOf": [generator.subschema_for::<Spec>(), generator.subschema_for::<DecodedBatch<Spec>>()],
}));

/// A decoded submission. A spec that failed to decode is represented by its error.
#[derive(Clone, Debug)]
pub struct Submission {
    pub jobs: Vec<Result<Arc<job::Spec>, Refusal>>,
    pub atomic: bool,
    /// Skips jobs whose unique key belongs to a successful job.
    pub once: bool,
    /// With `once`, dependencies up to this ID were submitted by earlier requests for the same list.
    pub earlier: JobId,
    /// The environments that jobs refer to, by digest. They are stored before the jobs are submitted.
    pub environments: BTreeMap<u128, Json>,
    /// The client sent a single spec, not a batch.
    pub lone: bool,
}

/// Jobs that are submitted together.
///
/// This is [`SubmitRequest`] as a node decodes it. If a spec is invalid, the batch is decoded again with the specs as
/// raw text, so that each can be rejected individually.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, bound = "S: Deserialize<'de>")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Batch"))]
#[cfg_attr(test, schemars(bound = "S: schemars::JsonSchema"))]
pub(crate) struct DecodedBatch<S> {
    #[serde(deserialize_with = "object::short_list")]
    #[cfg_attr(test, schemars(length(max = limits::JOBS_PER_REQUEST_MAX)))]
    jobs: Vec<S>,
    /// Rejects all jobs if any job is rejected.
    #[serde(default, deserialize_with = "object::or_absent")]
    atomic: bool,
    /// With `revisions`, one record per job. A job is also replaced if its inputs have changed, and a job that is kept
    /// takes the new record.
    files: Option<Vec<FileRecord>>,
    /// Skips a job if a job with the same unique key has succeeded and still exists. A waiting or failed job with the
    /// key takes the new settings, or is replaced if the dependencies have changed.
    #[serde(default, deserialize_with = "object::or_absent")]
    once: bool,
    /// With `once`, for a list that spans several requests: the highest ID from earlier requests that this request
    /// depends on, directly or through a group. An existing job that lacks such a dependency is replaced.
    earlier: Option<JobId>,
    /// With `once`, one text per job that changes with what the job runs. A job replaces the newest job with its unique
    /// key unless that job has the same revision, and starts only after that job has stopped.
    revisions: Option<Vec<String>>,
    /// With `revisions`, what people call each job.
    keys: Option<Vec<KeyName>>,
    /// With `keys`, the submitting directory. A job never replaces the job of another directory.
    directory: Option<Arc<str>>,
    /// Has no effect.
    #[serde(rename = "table")]
    _table: Option<Arc<str>>,
    /// The default for the jobs that have a unique key. With `skip_succeeded`, every job must have a key.
    on_conflict: Option<OnConflict>,
    /// The default for jobs that specify no environment.
    environment: Option<Environment>,
}

/// The key of a job, and the group to which the key belongs.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
struct KeyName {
    name: Box<str>,
    group: Arc<str>,
}

/// Only counts the jobs.
#[derive(Deserialize)]
struct JobCountProbe {
    jobs: Vec<IgnoredAny>,
}

/// Only finds out whether the text is a batch: whether it has a field `jobs`, even if that is `null`.
#[derive(Deserialize)]
struct BatchProbe<'a> {
    #[serde(borrow, default, deserialize_with = "present")]
    jobs: Option<&'a RawValue>,
}

fn present<'de, D: Deserializer<'de>>(jobs: D) -> Result<Option<&'de RawValue>, D::Error> {
    Deserialize::deserialize(jobs).map(Some)
}

/// Decodes a batch or a single spec from `submitter`. An error applies to the entire body, for example invalid JSON or
/// an unknown field next to `jobs`. The submitter is written into the specs here, before they are shared, because the
/// core would have to copy each spec to do so.
pub fn decode_submission(body: &[u8], submitter: &str) -> Result<Submission, Refusal> {
    if !is_object(body) {
        return Err(Refusal::invalid("body", "expected a JSON object: a spec, or {\"jobs\": [specs]}"));
    }

    let lone =
        |spec: Box<Spec>| Submission { lone: true, ..Submission::of(std::iter::once(Ok(spec)), None, submitter) };
    // The first field usually tells which form it is. A batch may also begin with another field.
    if !begins_with_jobs(body)
        && let Some(spec) = decode_exact(body)
    {
        return Ok(lone(spec));
    }
    if body.len() > EAGER_BYTES_MAX {
        if let Some(batch) = decode_exact::<DecodedBatch<Box<RawValue>>>(body) {
            return Ok(Submission::from_batch(batch, |raw| decode(raw.get().as_bytes()), submitter));
        }
    } else if let Some(batch) = decode_exact::<DecodedBatch<Box<Spec>>>(body) {
        return Ok(Submission::from_batch(batch, Ok, submitter));
    }

    match serde_json::from_slice::<BatchProbe<'_>>(body) {
        Ok(BatchProbe { jobs: Some(_) }) => decode_batch(body, submitter),
        // The text is not JSON. The decoder of a spec would stop at the field `jobs` before it reached the error.
        Err(_) => Err(decode::<IgnoredAny>(body).err().unwrap_or(Refusal::invalid("jobs", "duplicate field"))),
        Ok(BatchProbe { jobs: None }) => decode(body).map(lone),
    }
}

fn begins_with_jobs(body: &[u8]) -> bool {
    let inside = body.trim_ascii_start().get(1..).unwrap_or_default();
    inside.trim_ascii_start().starts_with(b"\"jobs\"")
}

/// At least one spec is wrong, so each is decoded on its own.
fn decode_batch(body: &[u8], submitter: &str) -> Result<Submission, Refusal> {
    if let Ok(JobCountProbe { jobs }) = serde_json::from_slice(body) {
        limits::check_count("jobs", jobs.len(), limits::JOBS_PER_REQUEST_MAX)?;
    }
    let batch: DecodedBatch<&RawValue> = match serde_json::from_slice(body) {
        Ok(batch) => batch,
        Err(_) => {
            return Err(decode::<DecodedBatch<IgnoredAny>>(body)
                .err()
                .unwrap_or(Refusal::invalid("jobs", "expected a list of specs")));
        }
    };
    Ok(Submission::from_batch(batch, |raw| decode(raw.get().as_bytes()), submitter))
}

impl Submission {
    fn from_batch<S>(batch: DecodedBatch<S>, read: impl Fn(S) -> Result<Box<Spec>, Refusal>, submitter: &str) -> Self {
        let specs =
            batch.jobs.into_iter().map(|job| read(job).map(|spec| with_default_policy(spec, batch.on_conflict)));
        let mut submission = Self::of(specs, batch.environment, submitter).once(batch.once);
        if let Some(revisions) = &batch.revisions {
            submission.set_revisions(revisions);
        }
        if let Some(keys) = batch.keys {
            submission.set_keys(keys, batch.directory.as_ref());
        }
        if let Some(files) = &batch.files {
            submission.set_files(files);
        }
        Self { atomic: batch.atomic, earlier: batch.earlier.unwrap_or_default(), ..submission }
    }

    fn of(
        specs: impl Iterator<Item = Result<Box<Spec>, Refusal>>,
        environment: Option<Environment>,
        submitter: &str,
    ) -> Self {
        let mut environments = BTreeMap::new();
        let mut store_environment = |environment: &Environment| {
            let (digest, json) = encode_environment(environment)?;
            environments.entry(digest).or_insert(json);
            Ok::<_, Refusal>(digest)
        };
        let mut digest_of =
            |environment: Option<Environment>| environment.as_ref().map(&mut store_environment).transpose();

        let common = digest_of(environment);
        let jobs = specs.map(|spec| {
            let mut spec = spec?;
            let environment = match digest_of(spec.environment.take())? {
                None => common.clone()?,
                own => own,
            };

            let mut spec = spec.take_model()?;
            spec.environment = environment;
            spec.submitted_by = Some(submitter.into());
            Ok(Arc::new(spec))
        });

        let mut jobs: Vec<_> = jobs.map(|job| job.map_err(Refusal::short)).collect();
        reject_cycles(&mut jobs);
        Self { environments, ..jobs.into() }
    }

    /// With `once`, rejects jobs without a unique key, because their duplicates cannot be detected.
    fn once(mut self, once: bool) -> Self {
        self.once = once;
        let has_none = |job: &&mut Result<Arc<job::Spec>, Refusal>| job.as_ref().is_ok_and(|job| job.unique.is_none());
        for job in self.jobs.iter_mut().filter(|_| once).filter(has_none) {
            *job = Err(Refusal::invalid("unique", "`once` requires a unique key for each job"));
        }
        self
    }

    fn set_revisions(&mut self, revisions: &[String]) {
        if !self.once || revisions.len() != self.jobs.len() {
            return self.jobs.fill(Err(Refusal::invalid("revisions", "expected `once`, and one revision per job")));
        }

        let mut keys = BTreeSet::new();
        for (job, revision) in self.jobs.iter_mut().zip(revisions) {
            let Ok(spec) = job else { continue };
            if spec.on_conflict.is_some() || spec.unique_until_start {
                *job = Err(Refusal::invalid("revisions", "cannot be combined with `on_conflict` or `unique_until`"));
            } else if keys.insert(spec.unique.clone()) {
                Arc::make_mut(spec).revision = Some(revision_digest(revision));
            } else {
                *job = Err(Refusal::invalid("unique", "an earlier job has this key; submit one revision per key"));
            }
        }
    }

    fn set_keys(&mut self, keys: Vec<KeyName>, directory: Option<&Arc<str>>) {
        if keys.len() != self.jobs.len() {
            return self.jobs.fill(Err(Refusal::invalid("keys", "expected one key per job")));
        }

        for (job, KeyName { name, group }) in self.jobs.iter_mut().zip(keys) {
            let Ok(spec) = job else { continue };
            if spec.revision.is_some() && spec.groups.contains(&group) {
                let key = job::KeyLabel { name, group, directory: directory.cloned(), sender: None };
                Arc::make_mut(spec).key = Some(Arc::new(key));
            } else {
                *job = Err(Refusal::invalid("keys", "expected `revisions`, and one of the job's groups"));
            }
        }
    }

    fn set_files(&mut self, files: &[FileRecord]) {
        if files.len() != self.jobs.len() {
            return self.jobs.fill(Err(Refusal::invalid("files", "expected one record per job")));
        }

        for (job, record) in self.jobs.iter_mut().zip(files) {
            match job {
                Ok(spec) if spec.revision.is_some() => Arc::make_mut(spec).files = Some(Arc::new(record.into())),
                Ok(_) => *job = Err(Refusal::invalid("files", "requires `revisions`")),
                Err(_) => {}
            }
        }
    }

    /// Writes these environments into the jobs that refer to them.
    ///
    /// # Errors
    /// Fails if this would add too many bytes, or if a job has an op that is neither a command nor a sleep.
    pub fn write_environments(&mut self, environments: &BTreeMap<u128, Json>) -> Result<(), Refusal> {
        inline_environment::write_environments(&mut self.jobs, environments)
    }

    /// The command that submits the jobs. With `once`, it also updates and replaces existing jobs.
    pub fn into_command(self) -> Command {
        let Self { jobs, atomic, once, earlier, .. } = self;
        if once { Command::SubmitAgain { jobs, atomic, earlier } } else { Command::Submit { jobs, atomic } }
    }
}

impl From<Vec<BatchItem>> for Submission {
    fn from(jobs: Vec<BatchItem>) -> Self {
        Self { jobs, atomic: false, once: false, earlier: JobId(0), environments: BTreeMap::new(), lone: false }
    }
}

/// Applies the batch's conflict policy to a job that has no policy. A batch can mix jobs with and without unique keys,
/// except with `skip_succeeded`, which promises that repeating the request runs nothing twice.
fn with_default_policy(mut spec: Box<Spec>, default: Option<OnConflict>) -> Box<Spec> {
    if spec.unique.is_some() || default == Some(OnConflict::SkipSucceeded) {
        spec.on_conflict = spec.on_conflict.or(default);
    }
    spec
}

/// Returns the digest and stored text of an environment. Variables are sorted, so equal environments have equal text.
pub(crate) fn encode_environment(environment: &Environment) -> Result<(u128, Json), Refusal> {
    check_lengths(environment).map_err(|message| Refusal::invalid("environment", message))?;
    let text = serde_json::to_string(environment).expect("a map of strings encodes");
    Ok((xxh3_128(text.as_bytes()), Json(text.into())))
}

impl Spec {
    /// Checks whatever does not depend on the cluster's state.
    pub fn check(mut self) -> Result<(), Refusal> {
        self.environment.take().as_ref().map(encode_environment).transpose()?;
        self.into_queue()?.check()
    }
}

/// Decodes one spec that a finish submits.
pub fn decode_spec(text: &[u8]) -> Result<Arc<job::Spec>, Refusal> {
    decode::<Spec>(text)?.into_queue().map(Arc::new).map_err(Refusal::short)
}

/// The response to a submission, with one result per job, in order.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SubmitAnswer {
    /// One result per job, in order.
    pub results: Vec<SubmitResult>,
    /// Why a single job was rejected. Absent for a list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorBody>,
    /// Advice for people, such as that the pool may restart a long command. Omitted if empty.
    #[cfg_attr(test, schemars(transform = schema::list_marker))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warnings: Option<Vec<String>>,
    /// With `once`, the existing jobs among the results that have failed, so that nothing runs until someone retries
    /// them. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_holders: Vec<JobId>,
}

/// The result for one job of a submission.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SubmitResult {
    /// Whether the job was accepted.
    pub ok: bool,
    /// The job ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<JobId>,
    /// Whether another job had the unique key, so that no job was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub existed: Option<bool>,
    /// What the submission did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<SubmitOutcome>,
    /// The fields in which the existing job differs from the spec. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differs: Vec<Box<str>>,
    /// Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limit_differences: Vec<LimitDifference>,
    /// Why the job was rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorBody>,
}

/// A limit that a spec requested for a group that has an operator's value or a stricter one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LimitDifference {
    pub name: Arc<str>,
    /// A concurrency limit such as `"3"`, or a rate such as `"5/s"`.
    pub requested: String,
    /// The group's limit of the same type, or null if the group has no such limit.
    pub actual: Option<String>,
}

impl From<Result<Submitted, Refusal>> for SubmitResult {
    fn from(result: Result<Submitted, Refusal>) -> Self {
        match result {
            Ok(done) => Self {
                ok: true,
                id: Some(done.id),
                existed: Some(done.existed()),
                outcome: Some(done.outcome),
                ..Self::default()
            },
            Err(refusal) => Self { error: Some(refusal.into()), ..Self::default() },
        }
    }
}
