//! Describes a job before its submission: the payload's type, and a builder for the job's options.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use raftq_api::{
    Amount, Backoff, Depends, FinalStatuses, JobId, JobRef, JobState, OnConflict, OnFailure, Priority, Rate, Spec,
};
use ring::digest::{SHA256, digest};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{
    Map, Number, Value, json,
    value::{RawValue, to_raw_value},
};

use crate::{
    ClientError, TraceContext,
    encoding::{self, encode_plain, encode_typed},
    request::millis,
};

/// The payload of one kind of job. Payloads and results are plain JSON, so other languages can share the kind.
pub trait Kind: Serialize + DeserializeOwned + Send + 'static {
    /// The job's `kind`, such as `mail`.
    const NAME: &'static str;
    /// The queue in which the jobs are submitted and claimed by default.
    const QUEUE: &'static str = "default";
    /// The handler's result. Use `()` for a job without a result.
    type Output: Serialize + DeserializeOwned + Send + 'static;

    /// Sets default options, which each submission can override.
    fn defaults(&self, job: NewJob) -> NewJob {
        job
    }
}

/// A job to submit, with its options.
///
/// [`Client::submit`](crate::Client::submit) returns a `NewJob<Submit<T>>`, which you await to submit the job. A plain
/// `NewJob` goes into a [`Batch`](crate::Batch) or a [`Schedule`](crate::Schedule).
#[derive(Clone, Debug)]
#[must_use = "a job is not submitted until you await it"]
pub struct NewJob<Target = ()> {
    draft: Box<Draft>,
    target: Target,
}

#[derive(Clone, Debug, Default)]
struct Draft {
    spec: Spec,
    meta: Map<String, Value>,
    trace: TraceContext,
    key: Option<Arc<str>>,
    /// The groups in which the job waits for its turn.
    turns: Vec<Arc<str>>,
    /// Reported at submission, so that the builder's methods can be chained.
    error: Option<ClientError>,
}

impl NewJob {
    /// Creates a job with the kind's default options.
    pub fn new<K: Kind>(args: &K) -> Self {
        args.defaults(Self::with_payload(K::NAME, encode_typed(args)).queue(K::QUEUE))
    }

    /// Creates a job of a kind that has no Rust type.
    pub fn of_kind(kind: &str, args: &impl Serialize) -> Self {
        Self::with_payload(kind, encode_plain(args))
    }

    /// Identifies the work of a step's children: the kind and the arguments of each op.
    pub(crate) fn digest(jobs: &[Self]) -> Box<str> {
        let describe = |op: &Value| json!([op["kind"], op.get("args").or(op.get("argv")).or(op.get("shell"))]);
        let specs = jobs.iter().map(|job| serde_json::to_value(&job.draft.spec).unwrap_or_default());
        let ops = specs.map(|spec| match spec["ops"].as_array() {
            Some(ops) => ops.iter().map(describe).collect(),
            None => json!([describe(&spec)]),
        });

        let mut work: Value = ops.collect();
        work.sort_all_objects();
        let hash = digest(&SHA256, work.to_string().as_bytes());
        hash.as_ref()[..16].iter().map(|byte| format!("{byte:02x}")).collect::<String>().into()
    }

    fn with_payload(kind: &str, payload: serde_json::Result<Box<RawValue>>) -> Self {
        let mut draft = Box::<Draft>::default();
        draft.spec.kind = Some(kind.into());
        match payload {
            Ok(args) => draft.spec.args = Some(args),
            Err(error) => draft.error = Some(encoding_error("the job's payload", &error)),
        }
        Self { draft, target: () }
    }
}

/// Submits any spec, such as a shell command.
impl From<Spec> for NewJob {
    fn from(spec: Spec) -> Self {
        Self { draft: Box::default(), target: () }.customize(|empty| *empty = spec)
    }
}

impl<Target> NewJob<Target> {
    /// Sets the queue.
    pub fn queue(self, queue: &str) -> Self {
        self.customize(|spec| spec.queue = Some(queue.into()))
    }

    /// Sets the name that job lists show.
    pub fn name(self, name: &str) -> Self {
        self.customize(|spec| spec.name = Some(name.into()))
    }

    /// Adds the job to a group.
    pub fn group(self, group: &str) -> Self {
        self.customize(|spec| spec.groups.push(group.into()))
    }

    /// Sets the priority. A lower number runs first.
    pub fn priority(self, priority: i64) -> Self {
        self.customize(|spec| spec.priority = Some(Priority(priority)))
    }

    /// Postpones the job by this duration.
    pub fn delay(self, delay: Duration) -> Self {
        self.customize(|spec| (spec.delay_ms, spec.run_at_ms) = (Some(millis(delay)), None))
    }

    /// Postpones the job until this time.
    pub fn run_at(self, time: SystemTime) -> Self {
        let at = millis(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default());
        self.customize(|spec| (spec.delay_ms, spec.run_at_ms) = (None, Some(at)))
    }

    /// Sets how often a failed job is retried. By default, a job has no retries.
    pub fn retries(self, retries: u32) -> Self {
        self.customize(|spec| spec.retries = Some(retries))
    }

    /// Sets the delay before the first retry, which doubles with each failure up to `cap`.
    pub fn backoff(self, base: Duration, cap: Duration) -> Self {
        self.customize(|spec| spec.backoff = Some(Backoff { base_ms: Some(millis(base)), cap_ms: Some(millis(cap)) }))
    }

    /// Sets what happens when no retries are left. By default, the job fails but is still unfinished: it keeps
    /// its [unique](Self::unique) key and blocks the jobs that wait for it. [`OnFailure::Error`] finishes the job.
    pub fn on_failure(self, policy: OnFailure) -> Self {
        self.customize(|spec| spec.on_failure = Some(policy))
    }

    /// Submits `handler` whenever this job fails with no retries left, also after a crash or a missed deadline. The
    /// failed job is the handler's only [input](crate::Task::inputs).
    pub fn on_failure_job(mut self, handler: NewJob) -> Self {
        match handler.into_spec() {
            Ok(spec) => self.draft.spec.on_failure_job = Some(to_raw_value(&spec).expect("a spec is JSON")),
            Err(error) => self.draft.error = Some(error),
        }
        self
    }

    /// Returns the unfinished job with this key, even a failed job, instead of creating a job.
    pub fn unique(self, key: &str) -> Self {
        self.customize(|spec| spec.unique = Some(key.into()))
    }

    /// Sets what happens if another job has the [unique](Self::unique) key. With [`OnConflict::Replace`] and a
    /// [delay](Self::delay), repeated submissions are debounced.
    pub fn on_conflict(self, policy: OnConflict) -> Self {
        self.customize(|spec| spec.on_conflict = Some(policy))
    }

    /// Sets the party on whose behalf the job runs. In a fair queue, tenants take turns.
    pub fn tenant(self, tenant: &str) -> Self {
        self.customize(|spec| spec.tenant = Some(tenant.into()))
    }

    /// Requests an amount of a named resource, such as `gpu`, with up to three decimals.
    ///
    /// Only a worker that offers the resource receives the job, and a [`Worker`](crate::Worker) offers no resources.
    pub fn resource(mut self, name: &str, amount: f64) -> Self {
        match amount.to_string().parse::<Amount>() {
            Ok(amount) => self.customize(|spec| spec.resources.extend([(name.into(), amount)])),
            Err(error) => {
                self.draft.error = Some(ClientError::Usage(format!("cannot request resource '{name}': {error}")));
                self
            }
        }
    }

    /// Puts the job on hold once this many jobs of one of its [groups](Self::group) have failed permanently.
    pub fn max_fails(self, count: u32) -> Self {
        self.customize(|spec| spec.max_fails = Some(count))
    }

    /// Starts at most `count` jobs of this limit group in any `period`, across all workers.
    pub fn rate_limit(self, group: &str, count: u32, period: Duration) -> Self {
        let rate = Rate { count, per_ms: millis(period) };
        self.customize(|spec| spec.limits.push(format!("{group}:{rate}").into()))
    }

    /// Runs at most `max` jobs of this limit group concurrently.
    pub fn limit(self, group: &str, max: u32) -> Self {
        self.customize(|spec| spec.limits.push(format!("{group}:{max}").into()))
    }

    /// Sets how long a worker can be unresponsive before the job is requeued.
    pub fn lease(self, duration: Duration) -> Self {
        self.customize(|spec| spec.lease_ms = Some(millis(duration)))
    }

    /// Limits the run time of each attempt, after which the handler receives
    /// [`Interrupt::TimedOut`](crate::Interrupt::TimedOut). By default, a job has no limit.
    pub fn timeout(self, limit: Duration) -> Self {
        self.customize(|spec| spec.timeout_s = seconds(limit))
    }

    /// Fails the job with the reason `expired` if it still waits for an attempt this long after its submission.
    pub fn expire(mut self, deadline: Duration) -> Self {
        self.draft.spec.expire_ms = Some(millis(deadline));
        self
    }

    /// Sets how long the handler has to return after the [time limit](Self::timeout), a cancellation or a shutdown.
    /// This replaces the worker's [stop timeout](crate::Worker::stop_timeout).
    pub fn grace(self, period: Duration) -> Self {
        self.customize(|spec| spec.grace_s = seconds(period))
    }

    /// Fails the job if its worker is lost or a shutdown interrupts its handler, instead of running the job again.
    pub fn at_most_once(self) -> Self {
        self.customize(|spec| spec.rerun_on_loss = Some(false))
    }

    /// Runs the job after another job has succeeded.
    pub fn after(self, job: JobId) -> Self {
        self.after_success(JobRef::Id(job))
    }

    /// Runs the job after the job with this [label](Self::label) in the same batch has succeeded.
    pub fn after_label(self, label: &str) -> Self {
        self.after_success(JobRef::Named(label.into()))
    }

    /// Runs the job after the earlier jobs of its own [group](Self::group) have finished. A job that awaits a retry has not,
    /// so see [`on_failure`](Self::on_failure). For another group, use [`after_group_outcome`](Self::after_group_outcome).
    pub fn after_group(mut self, group: &str) -> Self {
        self.draft.turns.push(group.into());
        self.after_group_outcome::<JobState>(group, &[])
    }

    /// Runs the job if a group ends with one of these outcomes, such as `&[JobState::Succeeded]` or [`GroupOutcome::ANY`](crate::GroupOutcome::ANY),
    /// and cancels the job otherwise. The group must exist.
    pub fn after_group_outcome<O: Copy + Into<JobState>>(mut self, group: &str, outcomes: &[O]) -> Self {
        let mut accept = FinalStatuses::default();
        for outcome in outcomes {
            match (*outcome).into() {
                JobState::Succeeded => accept.success = true,
                JobState::Failed => accept.error = true,
                JobState::Canceled => accept.canceled = true,
                other => {
                    self.draft.error = Some(ClientError::Usage(format!(
                        "cannot depend on the state `{}`: expected succeeded, failed or canceled",
                        other.name()
                    )));
                }
            }
        }
        self.customize(|spec| spec.depends.push(Depends { on: JobRef::Group(group.into()), accept }))
    }

    /// Sets the label by which other jobs in the same batch refer to this job.
    pub fn label(self, label: &str) -> Self {
        self.customize(|spec| spec.batch_name = Some(label.into()))
    }

    /// Attaches application data, which the handler reads with [`Task::meta`](crate::Task::meta).
    pub fn meta(mut self, name: &str, value: impl Serialize) -> Self {
        match encoding::to_value(&value) {
            Ok(value) => drop(self.draft.meta.insert(name.to_owned(), value)),
            Err(error) => self.draft.error = Some(encoding_error("the job's meta", &error)),
        }
        self
    }

    /// Attaches a trace context instead of [`TraceContext::current`]. An empty context has no effect.
    ///
    /// A job with an idempotency key is sent without this context, because a repeated request must have the same bytes.
    pub fn trace_context(mut self, context: impl Into<TraceContext>) -> Self {
        let context = context.into();
        if !context.is_empty() {
            self.draft.trace = context;
        }
        self
    }

    /// Sets the idempotency key, so that you can repeat the same submission safely for 15 minutes.
    ///
    /// In a batch, use [`Batch::idempotency_key`](crate::Batch::idempotency_key) instead.
    pub fn idempotency_key(mut self, key: &str) -> Self {
        self.draft.key = Some(key.into());
        self
    }

    /// Sets any other field of the job.
    pub fn customize(mut self, edit: impl FnOnce(&mut Spec)) -> Self {
        edit(&mut self.draft.spec);
        if let Some(meta) = self.draft.spec.meta.take() {
            match serde_json::from_str::<Option<Map<String, Value>>>(meta.get()) {
                Ok(meta) => self.draft.meta.extend(meta.unwrap_or_default()),
                Err(error) => self.draft.error = Some(encoding_error("the job's meta", &error)),
            }
        }
        self
    }

    /// Returns the fields that are set so far, except for `meta`.
    pub fn spec(&self) -> &Spec {
        &self.draft.spec
    }

    pub(super) fn key(&self) -> Option<Arc<str>> {
        self.draft.key.clone()
    }

    /// Returns whether the job means the same when other callers' jobs share its request.
    pub(super) fn can_merge(&self) -> bool {
        let Draft { spec, key, .. } = &*self.draft;
        let mut dependencies = spec.depends.iter().chain(spec.ops.iter().flatten().flat_map(|op| &op.depends));
        // The cluster plans a request as a whole, so the other policies would not see the preceding jobs' effects.
        let keeps_holder = spec.on_conflict.is_none_or(|policy| policy == OnConflict::Keep);
        key.is_none()
            && keeps_holder
            && spec.batch_name.is_none()
            && dependencies.all(|depends| matches!(depends.on, JobRef::Id(_)))
    }

    /// Writes the trace context into `meta`. The ambient context applies only if the job has no context at all.
    pub(super) fn with_trace_in_meta(mut self) -> Self {
        let Draft { meta, trace, .. } = &mut *self.draft;
        if !trace.is_empty() {
            std::mem::take(trace).write_to(meta);
        } else if TraceContext::from_meta(meta).is_empty() {
            TraceContext::current().write_to(meta);
        }
        self
    }

    pub(crate) fn replace_target<Other>(self, target: Other) -> (NewJob<Other>, Target) {
        (NewJob { draft: self.draft, target }, self.target)
    }

    pub(super) fn into_spec(self) -> Result<Spec, ClientError> {
        let Draft { mut spec, meta, turns, error, .. } = *self.draft;
        if let Some(error) = error {
            return Err(error);
        }
        if let Some(group) = turns.iter().find(|group| !spec.groups.contains(*group)) {
            return Err(ClientError::Usage(format!(
                "cannot depend on group `{group}` without an outcome: use `after_group_outcome` with \
                 `&[JobState::Succeeded]` or `GroupOutcome::ANY`"
            )));
        }
        if !meta.is_empty() {
            spec.meta = Some(to_raw_value(&meta).map_err(|error| encoding_error("the job's meta", &error))?);
        }
        Ok(spec)
    }

    fn after_success(self, on: JobRef) -> Self {
        let accept = FinalStatuses { success: true, ..FinalStatuses::default() };
        self.customize(|spec| spec.depends.push(Depends { on, accept }))
    }
}

fn seconds(duration: Duration) -> Option<Number> {
    Number::from_f64(millis(duration) as f64 / 1000.0)
}

pub(super) fn encoding_error(subject: &str, error: &serde_json::Error) -> ClientError {
    ClientError::Usage(format!("cannot encode {subject} as JSON: {error}"))
}
