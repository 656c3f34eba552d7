//! Converts a spec from the API's form to the core's.
//!
//! The form is checked here: which fields go together, and what an op's args must look like. The core checks ranges,
//! names and counts, because not all specs come through this API.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use raftq_types::{
    ids::WallMs,
    job::{
        self, FailureRule, Json, KIND_EXEC, KIND_EXEC_AS, KIND_EXEC_TO_FILES, KIND_SLEEP, Needs, OnConflict, Payload,
        QUEUE_DEFAULT, Reason, RunPolicy, StartTime, is_command,
    },
    limits,
    refusal::{Bound, FieldCause, Refusal},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Number, value::RawValue};

use super::{
    Body, Depends, NeedsSpec, OpSpec, Spec, UniqueUntil,
    exec_args::{SLEEP_S_MAX, TIMEOUT_S_MAX, TIMEOUT_S_MIN},
    limit_groups::{self, LimitGroups},
    op_args::encode_args,
    resources::to_requests,
};
use crate::{
    json::raw::validate_json,
    spec::exec_args::{ExecArgs, SleepArgs},
};

/// The default kind of an op that has a `body`.
pub const KIND_BODY: &str = "body";

/// The source of a reason that came with a submission.
const REASON_SOURCE: &str = "submit";

const GRACE_S_MAX: f64 = job::GRACE_MS_MAX as f64 / 1000.0;

/// The ops in the submitter's form.
struct SubmittedOps {
    ops: Vec<OpSpec>,
    /// False if the job's own fields describe its only op.
    is_list: bool,
}

impl SubmittedOps {
    /// Converts the ops, and returns their time limits by position.
    fn into_model(self) -> Result<(Vec<job::OpSpec>, BTreeMap<u32, u64>), Refusal> {
        let Self { ops: submitted, is_list } = self;
        let mut ops = Vec::with_capacity(submitted.len());
        let mut time_limits_ms = BTreeMap::new();
        for (index, op) in (0..).zip(submitted) {
            let locate = |refusal: Refusal| if is_list { refusal.within(&format!("ops[{index}]")) } else { refusal };
            let (op, time_limit_ms) = op.into_queue().map_err(locate)?;
            ops.push(op);
            time_limits_ms.extend(time_limit_ms.map(|limit_ms| (index, limit_ms)));
        }
        Ok((ops, time_limits_ms))
    }
}

impl Spec {
    /// Converts the spec to the form that the core stores. Errors identify fields as the submitter wrote them, by their
    /// path within the job, such as `ops[1].argv`.
    pub fn into_queue(mut self) -> Result<job::Spec, Refusal> {
        self.take_model()
    }

    /// Like [`Spec::into_queue`], without moving this large struct. What remains of the spec is meaningless.
    pub(crate) fn take_model(&mut self) -> Result<job::Spec, Refusal> {
        if self.environment.is_some() {
            return Err(Refusal::invalid("environment", "can be set only in a submission or a schedule"));
        }
        self.groups.iter().try_for_each(|group| check_path_name("groups", group))?;
        let (on_conflict, unique_until_start) = self.conflict_options()?;

        let (mut ops, time_limits_ms) = self.take_ops()?.into_model()?;
        self.add_job_depends(&mut ops)?;
        if ops.iter().any(|op| op.depends.len() > limits::DEPENDS_MAX) {
            let message = format!(
                "at most {} are allowed; put the jobs in a group and depend on `group:NAME`, which has no size limit",
                limits::DEPENDS_MAX
            );
            return Err(Refusal::invalid("depends", message));
        }

        let mut policy = self.policy(ops.len(), time_limits_ms)?;
        policy.start_deadlines_ms = self.take_deadlines(ops.len())?;
        let when = self.when()?;
        let failure_job =
            self.on_failure_job.take().map(|job| failure_job(&job).map_err(|refusal| refusal.within("on_failure_job")));
        let LimitGroups { limits, rates } = limit_groups::parse(&self.limits)?;

        Ok(job::Spec {
            queue: self.queue.take().unwrap_or_else(|| QUEUE_DEFAULT.into()),
            name: self.name.take(),
            groups: self.groups.drain(..).collect::<BTreeSet<_>>(),
            priority: self.priority.map(Into::into),
            unique: self.unique.take(),
            limits,
            needs: self.needs.map(check_cores).transpose()?.map(Needs::from),
            policy,
            when,
            meta: self.meta.take().map(|meta| user_object("meta", meta)).transpose()?,
            comment: self.comment.take(),
            reasons: self.reason.take().into_iter().map(reason).collect(),
            keep_output: self.keep_output.unwrap_or(false),
            batch_name: self.batch_name.take(),
            environment: None,
            ops,
            submitted_by: None,
            parent: None,
            tenant: self.tenant.take(),
            resources: to_requests(&self.resources),
            rates,
            on_conflict,
            unique_until_start,
            slot: None,
            origin: None,
            index: self.index,
            params: self.params.take().map(|params| user_object("params", params)).transpose()?,
            files: None,
            forced_user: None,
            revision: None,
            table: None,
            token: None,
            grant: None,
            failure_job: failure_job.transpose()?,
            key: None,
            schedule: None,
        })
    }

    /// Returns the conflict policy, and whether the unique key applies only until its holder starts. Without a key, an
    /// option that is meant to prevent duplicates would silently create them.
    fn conflict_options(&self) -> Result<(Option<OnConflict>, bool), Refusal> {
        let until_start = self.unique_until == Some(UniqueUntil::Start);
        let requires_key = |field| Err(Refusal::invalid(field, "this option requires a `unique` key"));
        match self.on_conflict {
            on_conflict if self.unique.is_some() => Ok((on_conflict, until_start)),
            _ if until_start => requires_key("unique_until"),
            Some(OnConflict::Replace | OnConflict::SkipSucceeded) => requires_key("on_conflict"),
            Some(OnConflict::Keep | OnConflict::RetryFailed | OnConflict::AddIfFailed) | None => Ok((None, false)),
        }
    }

    fn take_deadlines(&mut self, op_count: usize) -> Result<BTreeMap<u32, u64>, Refusal> {
        let later = self.later_expire_ms.take().unwrap_or_default();
        if later.len() >= op_count {
            return Err(Refusal::invalid("later_expire_ms", "expected at most one entry for each op after the first"));
        }

        let deadlines = (0..).zip(std::iter::once(self.expire_ms).chain(later));
        Ok(deadlines.filter_map(|(op, deadline_ms)| Some((op, deadline_ms?))).collect())
    }

    fn take_ops(&mut self) -> Result<SubmittedOps, Refusal> {
        let own = self.take_short_op();
        match (self.ops.take(), own.first_field()) {
            (Some(_), Some(field)) => {
                Err(Refusal::invalid(field, "cannot be combined with `ops`; move this field into an op, or omit `ops`"))
            }
            (Some(ops), None) if ops.is_empty() => Err(Refusal::invalid("ops", "expected at least one op")),
            (Some(ops), None) => Ok(SubmittedOps { ops, is_list: true }),
            (None, None) => Err(Refusal::invalid(
                "ops",
                "expected at least one op: specify ops, or one of argv, shell, sleep, body",
            )),
            (None, Some(_)) => Ok(SubmittedOps { ops: vec![own], is_list: false }),
        }
    }

    fn take_short_op(&mut self) -> OpSpec {
        OpSpec {
            kind: self.kind.take(),
            priority: None,
            depends: Vec::new(),
            args: self.args.take(),
            body: self.body.take(),
            argv: self.argv.take(),
            shell: self.shell.take(),
            cwd: self.cwd.take(),
            env: self.env.take(),
            stdin_file: self.stdin_file.take(),
            stdout_file: self.stdout_file.take(),
            stderr_file: self.stderr_file.take(),
            timeout_s: self.timeout_s.take(),
            max_ram_mb: self.max_ram_mb,
            env_file: self.env_file.take(),
            run_as: self.run_as.take(),
            credential: self.credential,
            sleep: self.sleep.take(),
        }
    }

    /// Dependencies of the job belong to op 0.
    fn add_job_depends(&mut self, ops: &mut [job::OpSpec]) -> Result<(), Refusal> {
        if self.depends.is_empty() {
            return Ok(());
        }
        if !ops[0].depends.is_empty() {
            return Err(Refusal::invalid("depends", "expected dependencies on the job or on its first op, not both"));
        }
        ops[0].depends = std::mem::take(&mut self.depends).into_iter().map(Into::into).collect();
        Ok(())
    }

    fn policy(&self, ops: usize, time_limits_ms: BTreeMap<u32, u64>) -> Result<RunPolicy, Refusal> {
        let default = RunPolicy::for_ops(ops);
        let backoff = self.backoff.unwrap_or_default();
        // A default gives way to the stated value, or the delays would follow neither.
        let base_ms = backoff.base_ms.unwrap_or(default.backoff_base_ms.min(backoff.cap_ms.unwrap_or(u64::MAX)));
        let grace_ms = self.grace_s.as_ref().map(|seconds| to_millis("grace_s", seconds, 0.0, GRACE_S_MAX));

        Ok(RunPolicy {
            on_failure: FailureRule::new(
                self.on_failure.unwrap_or(default.on_failure.action()),
                self.on_failure_run.clone(),
            ),
            rerun_on_loss: self.rerun_on_loss.unwrap_or(default.rerun_on_loss),
            retries: self.retries.unwrap_or(default.retries),
            lost_limit: self.lost_limit.unwrap_or(default.lost_limit),
            backoff_base_ms: base_ms,
            backoff_cap_ms: backoff.cap_ms.unwrap_or(default.backoff_cap_ms.max(base_ms)),
            no_retry_after_ms: self.no_retry_after_ms,
            lease_ms: self.lease_ms.unwrap_or(default.lease_ms),
            needs_override: self.needs_override.unwrap_or(default.needs_override),
            resource_group: self.resource_group.clone(),
            max_fails: self.max_fails,
            time_limits_ms,
            grace_ms: grace_ms.transpose()?,
            start_deadlines_ms: BTreeMap::new(),
        })
    }

    fn when(&self) -> Result<StartTime, Refusal> {
        match (self.delay_ms, self.run_at_ms) {
            (Some(_), Some(_)) => Err(Refusal::invalid("run_at_ms", "expected delay_ms or run_at_ms, not both")),
            (Some(0) | None, None) => Ok(StartTime::Now),
            (Some(delay), None) => check_delay(delay).map(|()| StartTime::Delay(delay)),
            (None, Some(at)) => Ok(StartTime::RunAt(parse_timestamp(at))),
        }
    }
}

/// Interprets a ten-digit timestamp as seconds, which `date +%s` and most languages produce. As milliseconds, it would
/// fall in early 1970 and the job would run immediately.
pub(crate) fn parse_timestamp(at: u64) -> WallMs {
    WallMs(if (1_000_000_000..10_000_000_000).contains(&at) { at * 1000 } else { at })
}

/// Decodes the field `on_failure_job`. The field is raw JSON, so that nested specs cannot exhaust the stack.
fn failure_job(json: &RawValue) -> Result<Arc<job::Spec>, Refusal> {
    let spec: Spec = crate::json::decode::decode(json.get().as_bytes())?;
    let reject = |field| Err(Refusal::invalid(field, "a job that handles a failure cannot have this field"));
    if spec.on_failure_job.is_some() {
        return reject("on_failure_job");
    }

    let spec = spec.into_queue()?;
    if spec.ops.iter().any(|op| is_command(&op.kind)) {
        return Err(Refusal::invalid("kind", "expected a job for your own worker; for a command, use on_failure_run"));
    }
    let fields = [
        ("depends", spec.awaited().next().is_some()),
        ("unique", spec.unique.is_some()),
        ("as", spec.batch_name.is_some()),
        ("on_failure_run", spec.policy.on_failure.command().is_some_and(|command| !command.is_empty())),
    ];
    fields.into_iter().find(|(_, is_set)| *is_set).map_or_else(|| Ok(Arc::new(spec)), |(field, _)| reject(field))
}

/// Rejects the names that browsers and many HTTP libraries remove from a URL's path, even if they are escaped.
pub fn check_path_name(field: &str, name: &str) -> Result<(), Refusal> {
    match name {
        "." | ".." => Err(Refusal::invalid(field, format!("a URL cannot contain the name `{name}`; choose another"))),
        _ => Ok(()),
    }
}

/// Rejects a delay that looks like a timestamp. The range starts in 2001, and is above any allowed delay.
fn check_delay(delay_ms: u64) -> Result<(), Refusal> {
    let is_moment = (1_000_000_000_000..10_000_000_000_000).contains(&delay_ms);
    let message = "expected a duration, not a timestamp; use run_at_ms for a timestamp";
    if is_moment { Err(Refusal::invalid("delay_ms", message)) } else { Ok(()) }
}

/// Checks the limit in cores, the unit that the user wrote. The state machine counts thousandths.
fn check_cores(needs: NeedsSpec) -> Result<NeedsSpec, Refusal> {
    let max = u64::from(limits::CORES_MILLI_MAX);
    if needs.cores.milli > max {
        return Err(FieldCause::OutOfRange { min: Bound::Integer(0), max: Bound::Thousandths(max) }.at("needs.cores"));
    }
    Ok(needs)
}

fn user_object(field: &str, raw: Box<RawValue>) -> Result<Json, Refusal> {
    if !raw.get().starts_with('{') {
        return Err(Refusal::invalid(field, "expected a JSON object"));
    }
    validate_json(raw).map_err(|message| Refusal::invalid(field, message))
}

/// The core sets the time when the job is submitted.
fn reason(text: Box<str>) -> Reason {
    Reason { source: REASON_SOURCE.into(), text, at: WallMs(0) }
}

impl From<NeedsSpec> for Needs {
    fn from(needs: NeedsSpec) -> Self {
        Self {
            // `Cores` is at most 4 000 000, so the thousandths fit.
            cores_milli: u32::try_from(needs.cores.milli).unwrap_or(u32::MAX),
            ram_mb: needs.ram_mb,
            disk_mb: needs.disk_mb,
            time_s: needs.time_s,
        }
    }
}

impl From<Needs> for NeedsSpec {
    fn from(needs: Needs) -> Self {
        Self {
            cores: crate::Cores { milli: needs.cores_milli.into() },
            ram_mb: needs.ram_mb,
            disk_mb: needs.disk_mb,
            time_s: needs.time_s,
        }
    }
}

impl From<Depends> for job::Depends {
    fn from(depends: Depends) -> Self {
        Self { on: depends.on, accept: depends.accept }
    }
}

impl OpSpec {
    /// Returns the op and its time limit in milliseconds.
    fn into_queue(mut self) -> Result<(job::OpSpec, Option<u64>), Refusal> {
        let depends = std::mem::take(&mut self.depends).into_iter().map(Into::into).collect();
        let priority = self.priority.map(Into::into);
        let mut timeout_s = if self.is_application() { self.timeout_s.take() } else { self.timeout_s.clone() };
        let has_args = self.args.is_some();
        let (kind, payload) = self.payload()?;
        if has_args
            && is_command(&kind)
            && let Payload::Args(args) = &payload
        {
            timeout_s = serde_json::from_str::<ExecArgs>(&args.0).ok().and_then(|args| args.timeout_s);
        }
        let time_limit_ms = timeout_s.map(|seconds| to_millis("timeout_s", &seconds, TIMEOUT_S_MIN, TIMEOUT_S_MAX));
        Ok((job::OpSpec { kind, payload, priority, depends }, time_limit_ms.transpose()?))
    }

    /// Returns whether the op is meant for an application's worker instead of the built-in runner.
    fn is_application(&self) -> bool {
        self.kind.as_deref().map_or(self.body.is_some(), |kind| !is_command(kind) && kind != KIND_SLEEP)
    }

    fn payload(mut self) -> Result<(Arc<str>, Payload), Refusal> {
        let inline = self.inline_kind();
        let kind = match (self.kind.take(), inline) {
            (Some(kind), _) if kind.is_empty() => return Err(Refusal::invalid("kind", "must not be empty")),
            (Some(kind), None) => kind,
            (Some(kind), Some((implied, _))) if &*kind == implied || is_command(&kind) && implied == KIND_EXEC => kind,
            (Some(kind), Some((_, field))) => {
                return Err(Refusal::invalid(field, format!("an op of kind {kind} takes args or body")));
            }
            (None, Some((implied, _))) => implied.into(),
            (None, None) if self.body.is_some() => KIND_BODY.into(),
            (None, None) => {
                return Err(Refusal::invalid("kind", "expected a kind, or one of argv, shell, sleep, body"));
            }
        };
        Ok(match &*kind {
            kind if is_command(kind) => self.exec_payload()?,
            KIND_SLEEP => (kind, self.sleep_payload()?),
            _ => (kind, self.opaque_payload()?),
        })
    }

    /// Returns the first field that defines what the op does, if any.
    fn first_field(&self) -> Option<&'static str> {
        let others = [("body", self.body.is_some()), ("args", self.args.is_some()), ("kind", self.kind.is_some())];
        let other = others.into_iter().find_map(|(field, present)| present.then_some(field));
        self.inline_kind().map(|(_, field)| field).or(other)
    }

    /// The built-in kind whose fields the op itself has, and the first such field.
    fn inline_kind(&self) -> Option<(&'static str, &'static str)> {
        let exec = [
            ("argv", self.argv.is_some()),
            ("shell", self.shell.is_some()),
            ("cwd", self.cwd.is_some()),
            ("env", self.env.is_some()),
            ("stdin_file", self.stdin_file.is_some()),
            ("stdout_file", self.stdout_file.is_some()),
            ("stderr_file", self.stderr_file.is_some()),
            ("timeout_s", self.timeout_s.is_some()),
            ("max_ram_mb", self.max_ram_mb.is_some()),
            ("env_file", self.env_file.is_some()),
            ("run_as", self.run_as.is_some()),
            ("credential", self.credential.is_some()),
        ];
        match exec.iter().find(|(_, present)| *present) {
            Some(&(field, _)) => Some((KIND_EXEC, field)),
            None => self.sleep.is_some().then_some((KIND_SLEEP, "sleep")),
        }
    }

    /// Returns a command's payload, and the kind that selects workers that can run it.
    fn exec_payload(self) -> Result<(Arc<str>, Payload), Refusal> {
        self.reject_field("body", self.body.is_some(), KIND_EXEC)?;
        self.reject_field("sleep", self.sleep.is_some(), KIND_EXEC)?;
        if let (Some(_), Some((_, field))) = (&self.args, self.inline_kind()) {
            return Err(Refusal::invalid(
                field,
                "cannot be combined with `args`; move this field into `args`, or omit `args`",
            ));
        }

        if let Some(args) = self.args {
            let (args, payload) = checked_args(args, ExecArgs::check)?;
            return Ok((exec_kind(&args).into(), payload));
        }

        let args = ExecArgs {
            argv: self.argv,
            shell: self.shell,
            cwd: self.cwd,
            env: self.env,
            stdin_file: self.stdin_file,
            stdout_file: self.stdout_file,
            stderr_file: self.stderr_file,
            timeout_s: self.timeout_s,
            max_ram_mb: self.max_ram_mb,
            env_file: self.env_file,
            run_as: self.run_as,
            // Workers of earlier releases reject this field, so the default is not stored.
            credential: self.credential.filter(|is_given| !is_given),
        };
        args.check().map_err(|(field, message)| match field {
            "timeout_s" => seconds_out_of_range(TIMEOUT_S_MIN, TIMEOUT_S_MAX).at(field),
            _ => Refusal::invalid(field, message),
        })?;
        Ok((exec_kind(&args).into(), encode_args(&args)))
    }

    fn sleep_payload(self) -> Result<Payload, Refusal> {
        self.reject_field("body", self.body.is_some(), KIND_SLEEP)?;
        match (self.args, self.sleep) {
            (Some(_), Some(_)) => Err(Refusal::invalid("sleep", "expected the seconds in args or in sleep, not both")),
            (Some(args), None) => checked_args(args, SleepArgs::check).map(|(_, payload)| payload),
            (None, Some(seconds)) => {
                let args = SleepArgs { seconds };
                args.check().map_err(|_| seconds_out_of_range(0.0, SLEEP_S_MAX).at("sleep"))?;
                Ok(encode_args(&args))
            }
            (None, None) => Err(Refusal::invalid("args", "a sleep op needs {\"seconds\": n}")),
        }
    }

    fn opaque_payload(self) -> Result<Payload, Refusal> {
        match (self.args, self.body) {
            (Some(_), Some(_)) => Err(Refusal::invalid("body", "expected args or body, not both")),
            (Some(args), None) => stored_args(args),
            (None, Some(Body::Text(text))) => Ok(Payload::Text(text)),
            (None, Some(Body::Binary(bytes))) => Ok(Payload::Binary(Bytes::from(bytes))),
            (None, None) => Ok(Payload::Args(Json("null".into()))),
        }
    }

    fn reject_field(&self, field: &str, present: bool, kind: &str) -> Result<(), Refusal> {
        if present {
            return Err(Refusal::invalid(field, format!("an op of kind {kind} has no {field}")));
        }
        Ok(())
    }
}

fn exec_kind(args: &ExecArgs) -> &'static str {
    if args.has_user() {
        KIND_EXEC_AS
    } else if args.writes_files() {
        KIND_EXEC_TO_FILES
    } else {
        KIND_EXEC
    }
}

/// Validates the args of a built-in kind. They are stored as written if every worker can parse them. Otherwise they are
/// re-encoded, because older workers do not accept `2.0` as an integer.
fn checked_args<T: DeserializeOwned + Serialize>(
    args: Box<RawValue>,
    check: fn(&T) -> Result<(), (&'static str, &'static str)>,
) -> Result<(T, Payload), Refusal> {
    let as_written: Option<T> = serde_json::from_str(args.get()).ok().filter(|_| args.get().starts_with('{'));
    let decodes_as_written = as_written.is_some();
    let read = match as_written {
        Some(read) => read,
        None => decode_args(&args)?,
    };
    check(&read).map_err(|(field, message)| Refusal::invalid(format!("args.{field}"), message))?;
    let payload = if decodes_as_written { stored_args(args)? } else { encode_args(&read) };
    Ok((read, payload))
}

fn to_millis(field: &str, seconds: &Number, min: f64, max: f64) -> Result<u64, Refusal> {
    let seconds = seconds.as_f64().filter(|seconds| (min..=max).contains(seconds));
    seconds.map(|seconds| (seconds * 1000.0).round() as u64).ok_or_else(|| seconds_out_of_range(min, max).at(field))
}

fn seconds_out_of_range(min: f64, max: f64) -> FieldCause {
    let bound = |seconds: f64| Bound::Thousandths((seconds * 1000.0).round() as u64);
    FieldCause::OutOfRange { min: bound(min), max: bound(max) }
}

fn decode_args<T: DeserializeOwned>(args: &RawValue) -> Result<T, Refusal> {
    crate::json::decode::decode(args.get().as_bytes()).map_err(|refusal| match refusal {
        Refusal::Invalid { field, message } if &*field == "body" => Refusal::invalid("args", message),
        refusal => refusal.within("args"),
    })
}

fn stored_args(args: Box<RawValue>) -> Result<Payload, Refusal> {
    validate_json(args).map(Payload::Args).map_err(|message| Refusal::invalid("args", message))
}
