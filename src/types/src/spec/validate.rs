//! Validates the ranges, counts and sizes of a spec before it becomes a job. Each rejection identifies the field.
//!
//! The API checks types and unknown field names. The checks in this module apply to every submission path.

use std::sync::Arc;

use crate::{
    access::{Role, Roles, denial::ALL_QUEUES, matches_queue_pattern},
    command::{Claim, ClaimTarget, FinishReport, LeaseAction, LeaseActionModifier},
    feature_level::{FeatureLevel, Rules},
    ids::{NUMBER_LIMIT, Priority},
    job::{
        Depends, GRACE_MS_MAX, JobRef, LEASE_MS_MAX, LEASE_MS_MIN, Needs, OpSpec, Payload, RunPolicy, Spec, StartTime,
        needs_override,
    },
    limits::{self, check_count, check_name, check_queue, check_range, check_text},
    refusal::{Constraint, Refusal, StateCause, Syntax},
    resources,
};

impl Spec {
    /// Validates the spec under the newest rules.
    pub fn check(&self) -> Result<(), Refusal> {
        self.check_under(FeatureLevel::NEWEST.rules())
    }

    pub fn check_under(&self, rules: &Rules) -> Result<(), Refusal> {
        check_queue("queue", &self.queue)?;
        self.check_names()?;
        check_priority("priority", self.priority)?;
        if let Some(needs) = &self.needs {
            needs.check()?;
        }
        self.policy.check()?;
        self.check_when()?;
        self.check_texts()?;
        self.check_ops(rules)?;
        self.check_scheduling()?;
        if let Some(failure_job) = &self.failure_job {
            failure_job.check_under(rules).map_err(|refusal| refusal.within("on_failure_job"))?;
        }

        if self.bytes() > limits::JOB_BYTES_MAX {
            return Err(StateCause::SpecTooLarge { max: limits::JOB_BYTES_MAX as u64 }.into());
        }
        Ok(())
    }

    fn check_names(&self) -> Result<(), Refusal> {
        let names = [("name", &self.name), ("as", &self.batch_name)];
        for (field, name) in names {
            name.as_deref().map_or(Ok(()), |name| check_name(field, name))?;
        }
        self.unique.as_deref().map_or(Ok(()), |unique| check_name("unique", unique))?;
        check_count("groups", self.groups.len(), limits::GROUPS_MAX)?;
        self.groups.iter().try_for_each(|group| check_name("groups", group))?;
        check_count("limits", self.limits.len(), limits::LIMITS_PER_JOB_MAX)?;
        self.limits.iter().try_for_each(|(limit, _)| check_name("limits", limit))
    }

    fn check_scheduling(&self) -> Result<(), Refusal> {
        self.tenant.as_deref().map_or(Ok(()), |tenant| check_name("tenant", tenant))?;
        resources::check_requests(&self.resources)?;
        for (name, rate) in &self.rates {
            rate.check("limits")?;
            if !self.limits.iter().any(|(limit, _)| limit == name) {
                return Err(Constraint::RateWithoutLimit.at("limits"));
            }
        }
        check_range("max_fails", self.policy.max_fails.unwrap_or(1), 1, u32::MAX)?;
        if self.policy.max_fails.is_some() && self.groups.is_empty() {
            return Err(Constraint::MaxFailsWithoutGroup.at("max_fails"));
        }
        Ok(())
    }

    fn check_when(&self) -> Result<(), Refusal> {
        match self.when {
            StartTime::Now => Ok(()),
            StartTime::Delay(delay_ms) => check_range("delay_ms", delay_ms, 0, limits::DELAY_MS_MAX),
            StartTime::RunAt(at) => check_range("run_at_ms", at.0, 0, NUMBER_LIMIT - 1),
        }
    }

    fn check_texts(&self) -> Result<(), Refusal> {
        check_text("meta", self.meta.as_ref().map(|meta| &*meta.0), limits::META_BYTES_MAX)?;
        check_text("params", self.params.as_ref().map(|params| &*params.0), limits::META_BYTES_MAX)?;
        check_text("keys", self.key.as_ref().map(|key| &*key.name), limits::META_BYTES_MAX)?;
        check_text("directory", self.key_directory().map(|path| &**path), limits::TEXT_BYTES_MAX)?;
        check_text("comment", self.comment.as_deref(), limits::TEXT_BYTES_MAX)?;
        check_count("reasons", self.reasons.len(), limits::REASONS_KEPT as usize)?;
        for reason in &self.reasons {
            check_text("reason", Some(&reason.text), limits::TEXT_BYTES_MAX)?;
            check_text("reason", Some(&reason.source), limits::NAME_BYTES_MAX)?;
        }
        Ok(())
    }

    fn check_ops(&self, rules: &Rules) -> Result<(), Refusal> {
        if self.ops.is_empty() {
            return Err(Constraint::NoOps.at("ops"));
        }
        check_count("ops", self.ops.len(), limits::OPS_MAX)?;
        self.ops
            .iter()
            .enumerate()
            .try_for_each(|(at, op)| op.check(rules).map_err(|refusal| refusal.within(&format!("ops[{at}]"))))
    }

    /// Returns the size of the spec: its strings and payloads, plus a constant for the other fields.
    pub fn bytes(&self) -> usize {
        let text = |text: &Option<Box<str>>| text.as_ref().map_or(0, |text| text.len());
        let ops: usize = self.ops.iter().map(OpSpec::bytes).sum();
        let reasons: usize = self.reasons.iter().map(|reason| reason.text.len() + reason.source.len() + 16).sum();
        let labels: usize =
            self.groups.iter().chain(self.limits.iter().map(|(name, _)| name)).map(|name| name.len()).sum();
        let meta: usize = self.meta.iter().chain(&self.params).map(|json| json.0.len()).sum();
        let command = self.policy.on_failure.command().map_or(0, |command| command.len());
        let files = self.files.as_ref().map_or(0, |files| files.bytes());
        let on_failure = command + self.failure_job.as_ref().map_or(0, |job| job.bytes());
        64 + files
            + on_failure
            + self.queue.len()
            + text(&self.name)
            + text(&self.comment)
            + meta
            + labels
            + reasons
            + ops
    }

    /// Makes the submitter the tenant of a job that has none, if the submitter's name is valid for a tenant.
    #[doc(hidden)]
    pub fn set_default_tenant(&mut self) {
        if self.tenant.is_none() {
            self.tenant = self.submitted_by.as_deref().filter(|user| check_name("tenant", user).is_ok()).map(Arc::from);
        }
    }
}

impl OpSpec {
    fn check(&self, rules: &Rules) -> Result<(), Refusal> {
        check_name("kind", &self.kind)?;
        check_priority("priority", self.priority)?;
        check_count("depends", self.depends.len(), limits::DEPENDS_MAX)?;
        self.depends.iter().try_for_each(|depends| depends.check(rules))
    }

    fn bytes(&self) -> usize {
        let payload = match &self.payload {
            Payload::Args(json) => json.0.len(),
            Payload::Text(text) => text.len(),
            Payload::Binary(bytes) => bytes.len(),
        };
        16 + self.kind.len() + payload + 16 * self.depends.len()
    }
}

impl Depends {
    fn check(&self, rules: &Rules) -> Result<(), Refusal> {
        match &self.on {
            JobRef::Group(_) if !self.accept.is_empty() && !rules.group_outcomes => {
                Err(Constraint::GroupOutcome.at("depends"))
            }
            JobRef::Group(name) => check_name("depends", name),
            JobRef::Id(_) | JobRef::Back(_) | JobRef::Named(_) => Ok(()),
        }
    }
}

impl Needs {
    pub fn check(&self) -> Result<(), Refusal> {
        check_range("needs.cores", self.cores_milli, 0, limits::CORES_MILLI_MAX)?;
        check_range("needs.ram_mb", self.ram_mb, 0, limits::RAM_MB_MAX)?;
        check_range("needs.disk_mb", self.disk_mb, 0, limits::DISK_MB_MAX)?;
        check_range("needs.time_s", self.time_s, 0, limits::TIME_S_MAX)
    }
}

impl RunPolicy {
    fn check(&self) -> Result<(), Refusal> {
        let command = self.on_failure.command().map(|command| &**command);
        check_text("on_failure_run", command, limits::TEXT_BYTES_MAX)?;
        check_range("retries", self.retries, 0, limits::RETRIES_MAX)?;
        check_range("lost_limit", self.lost_limit, 0, limits::RETRIES_MAX)?;
        check_range("backoff.base_ms", self.backoff_base_ms, 0, limits::DELAY_MS_MAX)?;
        check_range("backoff.cap_ms", self.backoff_cap_ms, 0, limits::DELAY_MS_MAX)?;
        check_range("no_retry_after_ms", self.no_retry_after_ms.unwrap_or(0), 0, limits::DELAY_MS_MAX)?;
        check_range("lease_ms", self.lease_ms, LEASE_MS_MIN, LEASE_MS_MAX)?;
        check_range("grace_s", self.grace_ms.unwrap_or(0), 0, GRACE_MS_MAX)?;
        for (op, deadline_ms) in &self.start_deadlines_ms {
            check_range(if *op == 0 { "expire_ms" } else { "later_expire_ms" }, *deadline_ms, 0, limits::DELAY_MS_MAX)?;
        }
        check_range("needs_override", self.needs_override, needs_override::LEARNED, needs_override::OWN)?;
        self.resource_group.as_deref().map_or(Ok(()), |group| check_name("resource_group", group))
    }
}

impl Claim {
    pub fn check(&self) -> Result<(), Refusal> {
        check_name("worker.id", &self.worker)?;
        check_text("worker.host", Some(&self.host), limits::NAME_BYTES_MAX)?;
        check_range("max", self.max, 1, limits::CLAIM_MAX)?;
        check_range("lease_ms", self.lease_ms.unwrap_or(LEASE_MS_MIN), LEASE_MS_MIN, LEASE_MS_MAX)?;
        self.named_resources.check()?;
        self.named_resources.check_gpu_ids(&self.gpu_ids)?;
        check_strings("kinds", self.kinds.as_deref())?;
        check_strings("resource_groups", self.resource_groups.as_deref())?;
        match &self.wanted {
            ClaimTarget::Queues(queues) | ClaimTarget::Ahead { queues, .. } => check_strings("queues", Some(queues)),
            ClaimTarget::Ids(ids) | ClaimTarget::AnyState(ids) => {
                check_count("ids", ids.len(), limits::CLAIM_MAX as usize)
            }
        }
    }
}

fn check_strings(field: &str, names: Option<&[Arc<str>]>) -> Result<(), Refusal> {
    check_count(field, names.map_or(0, <[_]>::len), limits::CLAIM_MAX as usize)
}

fn check_modifier(modifier: &LeaseActionModifier) -> Result<(), Refusal> {
    match modifier {
        LeaseActionModifier::FailedSteps(names) => check_count("failed_steps", names.len(), limits::STEPS_MAX as usize),
        LeaseActionModifier::Receipt(receipt) => receipt.check(),
        LeaseActionModifier::Run(report) => report.check(),
        LeaseActionModifier::History(report) => report.check(),
        LeaseActionModifier::Log { entries, .. } => entries.iter().try_for_each(crate::command::NewLogEntry::check),
        LeaseActionModifier::DelayLimit { delay_ms, .. } => {
            check_range("delay_limit.delay_ms", *delay_ms, 0, limits::DELAY_MS_MAX)
        }
        LeaseActionModifier::Priority(priority) => check_priority("priority", Some(*priority)),
        LeaseActionModifier::Remove
        | LeaseActionModifier::RaisedByHandler
        | LeaseActionModifier::Continue
        | LeaseActionModifier::Inherit(_) => Ok(()),
    }
}

impl LeaseAction {
    pub fn check(&self) -> Result<(), Refusal> {
        match self {
            LeaseAction::Start { host, .. } => check_text("host", host.as_deref(), limits::NAME_BYTES_MAX),
            LeaseAction::Touch { log, progress, .. } => {
                check_log(log)?;
                check_text("progress", progress.as_ref().map(|json| &*json.0), limits::TEXT_BYTES_MAX)
            }
            LeaseAction::Success { report, jobs, .. } | LeaseAction::SuccessKeepingJobs { report, jobs, .. } => {
                check_count("jobs", jobs.len(), limits::JOBS_PER_REQUEST_MAX)?;
                report.check()
            }
            LeaseAction::Failure { fail_reason, delay_ms, report, .. } => {
                check_name("fail_reason", fail_reason)?;
                check_range("delay_ms", delay_ms.unwrap_or(0), 0, limits::DELAY_MS_MAX)?;
                report.check()
            }
            LeaseAction::Release { delay_ms, reason } | LeaseAction::ReleaseWithCause { delay_ms, reason, .. } => {
                check_range("delay_ms", *delay_ms, 0, limits::DELAY_MS_MAX)?;
                check_text("reason", reason.as_deref(), limits::TEXT_BYTES_MAX)
            }
            LeaseAction::GiveUp { reason } => check_text("reason", reason.as_deref(), limits::TEXT_BYTES_MAX),
            LeaseAction::Record(new) | LeaseAction::Suspend(new) => new.check(),
            LeaseAction::With(action, modifier) => {
                check_modifier(modifier)?;
                action.check()
            }
        }
    }

    /// Validates the checkpoint size. This is separate from [`Self::check`] because the limit depends on the feature
    /// level. Level 1 applies the limit for raw bytes to the JSON encoding, and therefore rejects 200 kB of binary
    /// data.
    pub fn check_checkpoint(&self, level: FeatureLevel) -> Result<(), Refusal> {
        let LeaseAction::Touch { checkpoint: Some(json), .. } = self.unmodified() else { return Ok(()) };
        let max = if level.rules().large_checkpoints {
            limits::CHECKPOINT_JSON_BYTES_MAX
        } else {
            limits::CHECKPOINT_BYTES_MAX
        };
        check_text("checkpoint", Some(&json.0), max)
    }
}

impl FinishReport {
    fn check(&self) -> Result<(), Refusal> {
        check_text("error", self.error.as_deref(), limits::TEXT_BYTES_MAX)?;
        check_text("summary", self.summary.as_deref(), limits::SUMMARY_BYTES_MAX)?;
        check_text("stdout", self.stdout.as_deref(), limits::OUTPUT_BYTES_MAX)?;
        check_text("stderr", self.stderr.as_deref(), limits::OUTPUT_BYTES_MAX)?;
        check_text("shell", self.shell.as_deref(), limits::NAME_BYTES_MAX)?;
        check_range("wall_ms", self.wall_ms.unwrap_or(0), 0, NUMBER_LIMIT - 1)?;
        check_range("cpu_ms", self.cpu_ms.unwrap_or(0), 0, NUMBER_LIMIT - 1)?;
        check_range("peak_ram_mb", self.peak_ram_mb.unwrap_or(0), 0, NUMBER_LIMIT - 1)?;
        check_log(&self.log)
    }
}

fn check_log(lines: &[(Box<str>, Box<str>)]) -> Result<(), Refusal> {
    for (kind, text) in lines {
        check_text("log.type", Some(kind), limits::NAME_BYTES_MAX)?;
        check_text("log.text", Some(text), limits::LOG_LINE_BYTES_MAX)?;
    }
    Ok(())
}

pub fn check_priority(field: &str, priority: Option<Priority>) -> Result<(), Refusal> {
    let priority = priority.unwrap_or_default().0;
    check_range(field, priority, -limits::PRIORITY_MAX, limits::PRIORITY_MAX)
}

/// Rejects permissions that grant more than they appear to. The API calls this for new tokens.
pub fn check_token_permissions(roles: Roles, queues: &[Arc<str>], run_as: Option<&str>) -> Result<(), Refusal> {
    let reaches_all = queues.is_empty() || queues.iter().any(|pattern| matches_queue_pattern(pattern, ALL_QUEUES));
    if roles.allows(Role::Admin) && !reaches_all {
        return Err(Constraint::AdminWithQueues.at("queues"));
    }
    if roles.allows(Role::Backup) && !reaches_all {
        return Err(Constraint::BackupWithQueues.at("queues"));
    }

    let Some(user) = run_as else { return Ok(()) };
    if user.is_empty() || user.contains(|char: char| char.is_control() || char == ':') {
        return Err(Syntax::UserName.at("run_as"));
    }
    // A token with the work role could introduce commands for any user.
    if roles.allows(Role::Work) {
        return Err(Constraint::WorkerWithRunAs.at("run_as"));
    }
    Ok(())
}
