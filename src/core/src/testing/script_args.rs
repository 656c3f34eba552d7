//! Parses specs and claims from script arguments, for example
//! `queue=etl priority=-1 ops=exec,exec@5 depends=0:7:success+error`.

use std::{error::Error, str::FromStr, sync::Arc};

use raftq_types::{
    command::{Claim, ClaimTarget, Free, ReleaseCause},
    ids::{JobId, Priority, WallMs},
    job::{
        Depends, FailureRule, FinalStatuses, JobRef, Json, Needs, OnConflict, OpSpec, Payload, QUEUE_DEFAULT, Reason,
        RunPolicy, Spec, StartTime,
    },
    resources::{GPU, Supply},
};
use serde::{
    Deserialize,
    de::value::{Error as ValueError, StrDeserializer},
};

pub type ParseResult<T> = Result<T, Box<dyn Error>>;
pub type ScriptArgs<'a> = goldenscript::ArgumentConsumer<'a>;

pub trait ParseKey {
    /// Removes the argument `key=VALUE`, and parses its value.
    fn parse_key<T: FromStr<Err: Error + 'static>>(&mut self, key: &str) -> ParseResult<Option<T>>;
}

impl ParseKey for ScriptArgs<'_> {
    fn parse_key<T: FromStr<Err: Error + 'static>>(&mut self, key: &str) -> ParseResult<Option<T>> {
        Ok(self.take_key(key).map(str::parse).transpose()?)
    }
}

/// Parses a job spec.
pub fn spec(words: &[String]) -> ParseResult<Spec> {
    let ops = words.iter().find_map(|word| word.strip_prefix("ops=")).unwrap_or("exec");
    let ops: Vec<OpSpec> = ops.split(',').filter(|op| !op.is_empty()).map(op).collect::<ParseResult<_>>()?;
    let mut spec = Spec::of_ops(ops);
    for word in words.iter().filter(|word| !word.starts_with("ops=")) {
        let (key, value) = word.split_once('=').ok_or_else(|| format!("no value: {word}"))?;
        set(&mut spec, key, value)?;
    }
    Ok(spec)
}

/// `KIND` or `KIND@PRIORITY`.
fn op(word: &str) -> ParseResult<OpSpec> {
    let (kind, priority) = match word.split_once('@') {
        Some((kind, priority)) => (kind, Some(Priority(priority.parse()?))),
        None => (word, None),
    };
    Ok(OpSpec { priority, ..OpSpec::new(kind, Payload::Args(Json("{}".into()))) })
}

fn set(spec: &mut Spec, key: &str, value: &str) -> ParseResult<()> {
    match key {
        "queue" => spec.queue = value.into(),
        "name" => spec.name = Some(value.into()),
        "groups" => spec.groups = value.split(',').map(Arc::from).collect(),
        "priority" => spec.priority = Some(Priority(value.parse()?)),
        "unique" => spec.unique = Some(value.into()),
        "limits" => spec.limits = value.split(',').map(limit).collect::<ParseResult<_>>()?,
        "delay" => spec.when = StartTime::Delay(value.parse()?),
        "run_at" => spec.when = StartTime::RunAt(WallMs(value.parse()?)),
        "environment" => spec.environment = Some(value.parse()?),
        "comment" => spec.comment = Some(value.into()),
        "reason" => spec.reasons.push(Reason { source: "submit".into(), text: value.into(), at: WallMs(0) }),
        "tenant" => spec.tenant = Some(value.into()),
        "gpu" => drop(spec.resources.insert(GPU.into(), value.parse()?)),
        "rate" => {
            let (name, rate) = value.split_once(':').ok_or("expected NAME:RATE")?;
            spec.limits.push((name.into(), None));
            spec.rates.insert(name.into(), rate.parse()?);
        }
        "on_conflict" => spec.on_conflict = Some(OnConflict::deserialize(StrDeserializer::<ValueError>::new(value))?),
        "until_start" => spec.unique_until_start = value.parse()?,
        "as" => spec.batch_name = Some(value.into()),
        "depends" => return value.split(',').try_for_each(|text| depend(spec, text)),
        "cores" | "ram" | "disk" | "time" => return need(spec.needs.get_or_insert_default(), key, value),
        _ => return set_policy(&mut spec.policy, key, value),
    }
    Ok(())
}

fn set_policy(policy: &mut RunPolicy, key: &str, value: &str) -> ParseResult<()> {
    match key {
        "on_failure" => policy.on_failure = if value == "error" { FailureRule::Error } else { FailureRule::Keep },
        "on_failure_run" => policy.on_failure = FailureRule::new(policy.on_failure.action(), Some(value.into())),
        "rerun_on_loss" => policy.rerun_on_loss = value.parse()?,
        "retries" => policy.retries = value.parse()?,
        "max_fails" => policy.max_fails = Some(value.parse()?),
        "lost_limit" => policy.lost_limit = value.parse()?,
        "backoff" => policy.backoff_base_ms = value.parse()?,
        "backoff_cap" => policy.backoff_cap_ms = value.parse()?,
        "no_retry_after" => policy.no_retry_after_ms = Some(value.parse()?),
        "lease" => policy.lease_ms = value.parse()?,
        "timeout" => drop(policy.time_limits_ms.insert(0, value.parse()?)),
        "grace" => policy.grace_ms = Some(value.parse()?),
        "override" => policy.needs_override = value.parse()?,
        "resource_group" => policy.resource_group = Some(value.into()),
        _ => return Err(format!("unknown word: {key}").into()),
    }
    Ok(())
}

fn need(needs: &mut Needs, key: &str, value: &str) -> ParseResult<()> {
    match key {
        "cores" => needs.cores_milli = value.parse()?,
        "ram" => needs.ram_mb = value.parse()?,
        "disk" => needs.disk_mb = value.parse()?,
        _ => needs.time_s = value.parse()?,
    }
    Ok(())
}

/// `NAME` or `NAME:MAX`.
fn limit(word: &str) -> ParseResult<(Arc<str>, Option<u32>)> {
    Ok(match word.split_once(':') {
        Some((name, max)) => (name.into(), Some(max.parse()?)),
        None => (word.into(), None),
    })
}

/// `OP:JOB` or `OP:JOB:STATUS+STATUS`, where JOB is an id, `-K`, `@NAME` or `group:NAME`.
fn depend(spec: &mut Spec, text: &str) -> ParseResult<()> {
    let is_group = text.contains(":group:");
    let mut parts = text.split(':').filter(|part| *part != "group");
    let op: usize = parts.next().unwrap_or_default().parse()?;
    let job = parts.next().ok_or("a dependency names a job")?;
    let on = match (job.strip_prefix('-'), job.strip_prefix('@')) {
        (Some(back), _) => JobRef::Back(back.parse()?),
        (_, Some(name)) => JobRef::Named(name.into()),
        _ if is_group => JobRef::Group(job.into()),
        _ => JobRef::Id(JobId(job.parse()?)),
    };
    let named: Vec<&str> = parts.next().unwrap_or_default().split('+').collect();
    let has = |status| named.contains(&status);
    let accept = FinalStatuses { success: has("success"), error: has("error"), canceled: has("canceled") };
    spec.ops[op].depends.push(Depends { on, accept });
    Ok(())
}

/// Parses a claim, for example `worker=w queues=a,b max=2 start=true`.
pub fn claim(words: &[String]) -> ParseResult<Claim> {
    let wanted = ClaimTarget::Queues(vec![QUEUE_DEFAULT.into()]);
    let mut claim = Claim { host: "h".into(), pid: 1, ..Claim::of("w", wanted) };

    for word in words {
        let (key, value) = word.split_once('=').ok_or_else(|| format!("no value: {word}"))?;
        let names = || value.split(',').map(Arc::from).collect();
        match key {
            "worker" => claim.worker = value.into(),
            "queues" => claim.wanted = ClaimTarget::Queues(names()),
            "ids" => claim.wanted = ClaimTarget::Ids(ids(value)?),
            "any_state" => claim.wanted = ClaimTarget::AnyState(ids(value)?),
            "kinds" => claim.kinds = Some(names()),
            "resource_groups" => claim.resource_groups = Some(names()),
            "max" => claim.max = value.parse()?,
            "lease" => claim.lease_ms = Some(value.parse()?),
            "start" => claim.start = value.parse()?,
            "start_rerunnable" => claim.start_rerunnable = value.parse()?,
            "slots" => claim.wanted = ClaimTarget::Ahead { queues: vec![QUEUE_DEFAULT.into()], slots: value.parse()? },
            "gpus" => {
                let devices = value.split(',').map(str::parse).collect::<Result<_, _>>()?;
                claim.named_resources.0.insert(GPU.into(), Supply::Devices(devices));
            }
            "largest_first" => claim.largest_first = value.parse()?,
            "pool" => claim.pool = value.parse()?,
            _ => set_resource(claim.free.get_or_insert_default(), key, value)?,
        }
    }
    Ok(claim)
}

pub fn release_cause(word: &str) -> ParseResult<ReleaseCause> {
    Ok(ReleaseCause::deserialize(StrDeserializer::<ValueError>::new(word))?)
}

pub fn set_resource(free: &mut Free, key: &str, value: &str) -> ParseResult<()> {
    let amount = Some(value.parse()?);
    match key {
        "cores" => free.cores_milli = amount,
        "ram" => free.ram_mb = amount,
        "disk" => free.disk_mb = amount,
        "time" => free.time_s = amount,
        _ => return Err(format!("unknown word: {key}").into()),
    }
    Ok(())
}

pub fn ids(text: &str) -> ParseResult<Vec<JobId>> {
    text.split(',').map(|id| Ok(JobId(id.parse()?))).collect()
}
