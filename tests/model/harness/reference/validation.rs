//! The limits of one request. The error reports the first field that exceeds a limit.

use raftq_types::{
    command::{Claim, ClaimTarget, Command, FinishReport, IdempotencyKey, LeaseAction, LeaseActionModifier},
    ids::Priority,
    job::{Needs, Spec, StartTime},
    rate::Rate,
    refusal::Refusal,
};

use super::rejections::invalid;

/// The maximum number of IDs, items or jobs in a request.
const MANY: usize = 10_000;
/// The maximum number of jobs in a claim.
const CLAIM: usize = 1_000;
const LEASE_MS: std::ops::RangeInclusive<u64> = 100..=86_400_000;
const NAME_BYTES: usize = 200;
const TEXT_BYTES: usize = 4 << 10;
const OUTPUT_BYTES: usize = 64 << 10;
/// The largest integer that JSON represents exactly.
const EXACT: u64 = (1 << 53) - 1;
const RETRIES: u32 = 100_000;
pub const TEN_YEARS_S: u64 = 10 * 366 * 86_400;
pub const TEN_YEARS_MS: u64 = 1_000 * TEN_YEARS_S;
pub const RAM_MB: u64 = 64 << 20;
const CHECKPOINT_BYTES: usize = 256 << 10;
/// Binary data is sent in an object as base64, which is a third longer.
const CHECKPOINT_JSON_BYTES: usize = CHECKPOINT_BYTES.div_ceil(3) * 4 + 16;

/// The name of the first field that exceeds a limit, if any does.
pub type InvalidField = Option<&'static str>;

pub fn reject_if_invalid(invalid_field: InvalidField) -> Result<(), Refusal> {
    invalid_field.map_or(Ok(()), |field| Err(invalid(field)))
}

fn length_exceeds(field: &'static str, length: usize, max: usize) -> InvalidField {
    (length > max).then_some(field)
}

fn text_exceeds(field: &'static str, text: Option<&str>, max: usize) -> InvalidField {
    length_exceeds(field, text.map_or(0, str::len), max)
}

/// Returns the field if its text is too long.
pub fn invalid_text(field: &'static str, text: Option<&str>) -> InvalidField {
    text_exceeds(field, text, TEXT_BYTES)
}

fn number_exceeds(field: &'static str, number: u64, max: u64) -> InvalidField {
    (number > max).then_some(field)
}

fn invalid_priority(priority: Option<Priority>) -> InvalidField {
    number_exceeds("priority", priority.unwrap_or_default().0.unsigned_abs(), EXACT)
}

/// Returns the first policy, timing or placement field of a job that exceeds its limit.
pub fn invalid_policy(spec: &Spec) -> InvalidField {
    let policy = &spec.policy;
    let needs = spec.needs.unwrap_or_default();
    let when = match spec.when {
        StartTime::Now => None,
        StartTime::Delay(ms) => number_exceeds("delay_ms", ms, TEN_YEARS_MS),
        StartTime::RunAt(at) => number_exceeds("run_at_ms", at.0, EXACT),
    };
    invalid_priority(spec.priority)
        .or_else(|| invalid_needs(&needs))
        .or_else(|| invalid_text("on_failure_run", policy.on_failure.command().map(|command| &**command)))
        .or_else(|| number_exceeds("retries", policy.retries.into(), RETRIES.into()))
        .or_else(|| number_exceeds("lost_limit", policy.lost_limit.into(), RETRIES.into()))
        .or_else(|| number_exceeds("backoff.base_ms", policy.backoff_base_ms, TEN_YEARS_MS))
        .or_else(|| number_exceeds("backoff.cap_ms", policy.backoff_cap_ms, TEN_YEARS_MS))
        .or_else(|| number_exceeds("no_retry_after_ms", policy.no_retry_after_ms.unwrap_or(0), TEN_YEARS_MS))
        .or_else(|| (!LEASE_MS.contains(&policy.lease_ms)).then_some("lease_ms"))
        .or_else(|| number_exceeds("grace_s", policy.grace_ms.unwrap_or(0), 86_400_000))
        .or(when)
}

/// Returns the first invalid field among a job's named resources, rates and failure limit.
pub fn invalid_scheduling(spec: &Spec) -> InvalidField {
    let splits_gpus = spec.resources.get("gpu").is_some_and(|milli| *milli > 1_000 && !milli.is_multiple_of(1_000));
    (splits_gpus.then_some("resources.gpu"))
        .or(spec.rates.values().any(|rate| !is_valid_rate(*rate)).then_some("limits"))
        .or((spec.policy.max_fails.is_some() && spec.groups.is_empty()).then_some("max_fails"))
}

pub fn is_valid_rate(rate: Rate) -> bool {
    rate.count > 0 && (1..=31 * 86_400_000).contains(&rate.per_ms)
}

fn invalid_needs(needs: &Needs) -> InvalidField {
    number_exceeds("needs.cores", needs.cores_milli.into(), 4_096_000)
        .or_else(|| number_exceeds("needs.ram_mb", needs.ram_mb, RAM_MB))
        .or_else(|| number_exceeds("needs.disk_mb", needs.disk_mb, 1 << 40))
        .or_else(|| number_exceeds("needs.time_s", needs.time_s, TEN_YEARS_S))
}

pub fn invalid_request(command: &Command) -> InvalidField {
    match command {
        Command::Priority { priority, .. } if invalid_priority(Some(*priority)).is_some() => Some("priority"),
        Command::Cancel { ids, reason, .. } | Command::Hold { ids, reason } => {
            length_exceeds("ids", ids.len(), MANY).or_else(|| text_exceeds("reason", reason.as_deref(), TEXT_BYTES))
        }
        Command::Requeue { ids }
        | Command::Priority { ids, .. }
        | Command::Archive { ids }
        | Command::Delete { ids } => length_exceeds("ids", ids.len(), MANY),
        Command::Leases { items, .. } => length_exceeds("items", items.len(), MANY),
        Command::Drain { reason, .. } => text_exceeds("reason", reason.as_deref(), TEXT_BYTES),
        Command::Autoarchive(autoarchive) => (!(1..=MANY).contains(&(autoarchive.limit as usize))).then_some("limit"),
        _ => None,
    }
}

pub fn too_many_jobs(jobs: usize) -> InvalidField {
    length_exceeds("jobs", jobs, MANY)
}

pub fn invalid_claim(claim: &Claim) -> InvalidField {
    let wrong_max = !(1..=CLAIM).contains(&(claim.max as usize));
    let wrong_lease = claim.lease_ms.is_some_and(|ms| !LEASE_MS.contains(&ms));
    wrong_max.then_some("max").or(wrong_lease.then_some("lease_ms")).or_else(|| match &claim.wanted {
        ClaimTarget::Queues(queues) | ClaimTarget::Ahead { queues, .. } => {
            length_exceeds("queues", queues.len(), CLAIM)
        }
        ClaimTarget::Ids(ids) | ClaimTarget::AnyState(ids) => length_exceeds("ids", ids.len(), CLAIM),
    })
}

pub fn invalid_call(action: &LeaseAction) -> InvalidField {
    match action {
        LeaseAction::Start { .. } => None,
        LeaseAction::Touch { log, progress, checkpoint, .. } => long_line(log)
            .or_else(|| text_exceeds("progress", progress.as_ref().map(|json| &*json.0), TEXT_BYTES))
            .or_else(|| text_exceeds("checkpoint", checkpoint.as_ref().map(|json| &*json.0), CHECKPOINT_JSON_BYTES)),
        LeaseAction::Success { report, .. } | LeaseAction::SuccessKeepingJobs { report, .. } => invalid_report(report),
        LeaseAction::Failure { fail_reason, .. } if fail_reason.is_empty() || fail_reason.len() > NAME_BYTES => {
            Some("fail_reason")
        }
        LeaseAction::Failure { delay_ms, report, .. } => {
            number_exceeds("delay_ms", delay_ms.unwrap_or(0), TEN_YEARS_MS).or_else(|| invalid_report(report))
        }
        LeaseAction::Release { delay_ms, reason } | LeaseAction::ReleaseWithCause { delay_ms, reason, .. } => {
            number_exceeds("delay_ms", *delay_ms, TEN_YEARS_MS)
                .or_else(|| text_exceeds("reason", reason.as_deref(), TEXT_BYTES))
        }
        LeaseAction::GiveUp { reason } => text_exceeds("reason", reason.as_deref(), TEXT_BYTES),
        LeaseAction::Record(_)
        | LeaseAction::Suspend(_)
        | LeaseAction::With(
            _,
            LeaseActionModifier::FailedSteps(_)
            | LeaseActionModifier::Run(_)
            | LeaseActionModifier::Receipt(_)
            | LeaseActionModifier::Continue
            | LeaseActionModifier::Inherit(_)
            | LeaseActionModifier::History(_)
            | LeaseActionModifier::RaisedByHandler
            | LeaseActionModifier::Log { .. },
        ) => {
            unreachable!("workflows/ has the tests of steps")
        }
        LeaseAction::With(action, LeaseActionModifier::Remove) => invalid_call(action),
        LeaseAction::With(action, LeaseActionModifier::DelayLimit { delay_ms, .. }) => {
            number_exceeds("delay_limit.delay_ms", *delay_ms, TEN_YEARS_MS).or_else(|| invalid_call(action))
        }
        LeaseAction::With(action, LeaseActionModifier::Priority(priority)) => {
            invalid_priority(Some(*priority)).or_else(|| invalid_call(action))
        }
    }
}

fn invalid_report(report: &FinishReport) -> InvalidField {
    text_exceeds("error", report.error.as_deref(), TEXT_BYTES)
        .or_else(|| text_exceeds("stdout", report.stdout.as_deref(), OUTPUT_BYTES))
        .or_else(|| text_exceeds("stderr", report.stderr.as_deref(), OUTPUT_BYTES))
        .or_else(|| number_exceeds("wall_ms", report.wall_ms.unwrap_or(0), EXACT))
        .or_else(|| number_exceeds("cpu_ms", report.cpu_ms.unwrap_or(0), EXACT))
        .or_else(|| number_exceeds("peak_ram_mb", report.peak_ram_mb.unwrap_or(0), EXACT))
        .or_else(|| long_line(&report.log))
}

fn long_line(log: &[(Box<str>, Box<str>)]) -> InvalidField {
    log.iter().find_map(|(_, text)| text_exceeds("log.text", Some(text), TEXT_BYTES))
}

pub fn invalid_key(key: &IdempotencyKey) -> InvalidField {
    let printable = !key.name.chars().any(char::is_control);
    let right = printable && (1..=NAME_BYTES).contains(&key.name.len()) && key.number < 1 << 53;
    (!right).then_some("idempotency-key")
}
