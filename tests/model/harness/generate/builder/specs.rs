//! Builds specs and schedules.

use std::sync::Arc;

use raftq_types::{
    command::{Definition, DueSlot, ScheduleAdvance, ScheduleChange},
    ids::{Index, JobId, Priority, WallMs},
    job::{
        Depends, FailureRule, FinalStatuses, JobRef, Json, Needs, OnFailure, OpSpec, Payload, Reason, RunPolicy, Spec,
        StartTime,
    },
    refusal::Refusal,
    schedule::{Missed, NextSlot, Overlap, Timing},
};

use super::{KINDS, QUEUES, RequestBuilder, calls::text, free, job_ids::id, limit_group};
use crate::harness::generate::{
    StateView,
    schedules::ScheduleSeed,
    settings::Amounts,
    specs::{DependsSeed, FailureCommand, Fault, OnSeed, OpSeed, SpecSeed},
};

impl RequestBuilder {
    pub(super) fn schedule(&self, state: &dyn StateView, name: Arc<str>, seed: &ScheduleSeed) -> ScheduleChange {
        match seed {
            ScheduleSeed::Remove => ScheduleChange::Remove { name },
            ScheduleSeed::Pause(paused) => ScheduleChange::Pause { name, paused: *paused },
            ScheduleSeed::Run => ScheduleChange::Run { name },
            ScheduleSeed::Advance { .. } => ScheduleChange::Advance(self.advance(state, name, seed)),
            ScheduleSeed::Put { spec, every_ms, skip, paused, if_absent } => {
                // A spec that cannot be decoded never reaches this point.
                let fault = spec.fault.filter(|fault| !matches!(fault, Fault::Undecodable));
                let spec = self.spec(state, &SpecSeed { fault, ..SpecSeed::clone(spec) }).expect("it can be decoded");
                let missed = Missed::Once;
                let overlap = if *skip { Overlap::Skip } else { Overlap::Allow };
                let timing = Timing::Every { ms: *every_ms };
                let definition =
                    Box::new(Definition { timing, missed, overlap, whole_run: false, paused: *paused, spec });
                ScheduleChange::Put { name, definition, if_absent: *if_absent }
            }
        }
    }

    fn advance(&self, state: &dyn StateView, name: Arc<str>, seed: &ScheduleSeed) -> ScheduleAdvance {
        let ScheduleSeed::Advance { stale, age_ms, missed, next } = seed else { panic!("the caller has looked") };
        let now = self.clocks.wall;
        let (version, from) = state.schedule_position(&name).unwrap_or((Index(0), NextSlot::Unplanned));
        let at = WallMs(now.0.saturating_add_signed(-age_ms));
        let slot = DueSlot { at, text: "a time".into(), missed: *missed };
        ScheduleAdvance {
            name,
            version: if *stale { Index(version.0 + 1) } else { version },
            from,
            to: next.map_or(NextSlot::Never, |ms| NextSlot::Slot(WallMs(now.0 + ms))),
            slot: (from != NextSlot::Unplanned).then_some(slot),
            missed: None,
        }
    }

    pub(super) fn specs(&self, state: &dyn StateView, seeds: &[SpecSeed]) -> Vec<Result<Arc<Spec>, Refusal>> {
        seeds.iter().map(|seed| self.spec(state, seed)).collect()
    }

    pub(super) fn spec(&self, state: &dyn StateView, seed: &SpecSeed) -> Result<Arc<Spec>, Refusal> {
        let mut spec = Spec {
            queue: QUEUES[seed.queue].into(),
            name: None,
            groups: seed.group.iter().map(|group| Arc::from(format!("g{group}"))).collect(),
            priority: seed.priority.map(Priority),
            unique: seed.unique.map(|unique| unique_key(unique).into()),
            limits: seed.limit.iter().map(|(name, max)| (limit_group(*name), *max)).collect(),
            needs: seed.needs.as_ref().map(needs),
            policy: policy(seed),
            when: self.when(seed),
            meta: seed.has_text.then(|| Json("{\"team\": 3}".into())),
            comment: seed.has_text.then(|| "nightly".into()),
            reasons: seed.has_text.then(|| self.reason()).into_iter().collect(),
            keep_output: seed.has_text,
            batch_name: seed.batch_name.map(batch_name),
            environment: seed.environment.map(|number| number as u128),
            ops: seed.ops.iter().map(|op| op_spec(state, op)).collect(),
            ..Spec::of_ops(Vec::new())
        };

        if let Some(bytes) = seed.payload_bytes {
            spec.ops[0].payload = Payload::Args(Json(text(bytes)));
        }
        match seed.fault {
            None => {}
            Some(Fault::Undecodable) => return Err(Refusal::invalid("colour", "no such field")),
            Some(Fault::NoOps) => spec.ops.clear(),
            Some(Fault::TooManyOps) => spec.ops = vec![spec.ops[0].clone(); 101],
            Some(Fault::QueueName) => spec.queue = "-no".into(),
            Some(Fault::LeaseTooShort) => spec.policy.lease_ms = 99,
            Some(Fault::TooLarge) => spec.ops[0].payload = Payload::Args(Json(text(1 << 20))),
            Some(Fault::LeaseTooLong) => spec.policy.lease_ms = 86_400_001,
        }
        Ok(Arc::new(spec))
    }

    /// Takes the editable fields from the seed, and the remaining fields from the job.
    pub(super) fn edited(&self, state: &dyn StateView, id: JobId, seed: &SpecSeed) -> Option<Arc<Spec>> {
        let old = state.spec(id)?;
        let mut new = Spec::clone(self.spec(state, seed).as_ref().ok()?);
        let ops = old.ops.iter().zip(new.ops.iter().cycle());
        new.ops = ops
            .map(|(old, new)| {
                let kind = if seed.retries > 1 { &new.kind } else { &old.kind };
                OpSpec { kind: kind.clone(), priority: new.priority, payload: new.payload.clone(), ..old.clone() }
            })
            .collect();
        Some(Arc::new(new))
    }

    fn reason(&self) -> Reason {
        Reason { source: "alice".into(), text: "asked by ops".into(), at: self.clocks.wall }
    }

    fn when(&self, seed: &SpecSeed) -> StartTime {
        match (seed.delay_ms, seed.run_in_ms) {
            (Some(ms), _) => StartTime::Delay(ms),
            (None, Some(ms)) => StartTime::RunAt(WallMs(self.clocks.wall.0.saturating_add_signed(ms))),
            (None, None) => StartTime::Now,
        }
    }
}

pub fn failure_command(seed: FailureCommand) -> Arc<str> {
    match seed {
        FailureCommand::Mail => "mail ann".into(),
        FailureCommand::Blank => " ".into(),
        FailureCommand::TooLong => "x".repeat(4_097).into(),
    }
}

fn policy(seed: &SpecSeed) -> RunPolicy {
    let then = match seed.keeps_failed_job {
        None => RunPolicy::for_ops(seed.ops.len()).on_failure.action(),
        Some(true) => OnFailure::Bury,
        Some(false) => OnFailure::Error,
    };
    RunPolicy {
        on_failure: FailureRule::new(then, seed.failure_command.map(failure_command)),
        rerun_on_loss: seed.rerun_on_loss,
        retries: seed.retries,
        lost_limit: seed.lost_limit,
        backoff_base_ms: seed.backoff.0,
        backoff_cap_ms: seed.backoff.1,
        no_retry_after_ms: seed.no_retry_after_ms,
        lease_ms: seed.lease_ms,
        needs_override: seed.needs_override,
        resource_group: seed.resource_group.map(|group| format!("rg{group}").into()),
        ..RunPolicy::for_ops(seed.ops.len())
    }
}

fn needs(amounts: &Amounts) -> Needs {
    let free = free(amounts);
    Needs {
        cores_milli: free.cores_milli.unwrap_or_default() as u32,
        ram_mb: free.ram_mb.unwrap_or_default(),
        disk_mb: free.disk_mb.unwrap_or_default(),
        time_s: free.time_s.unwrap_or_default(),
    }
}

fn op_spec(state: &dyn StateView, seed: &OpSeed) -> OpSpec {
    let depends = |seed: &DependsSeed| Depends {
        on: match seed.on {
            OnSeed::Job(pick) => JobRef::Id(id(state, pick)),
            OnSeed::Back(back) => JobRef::Back(back),
            OnSeed::Named(name) => JobRef::Named(batch_name(name)),
            OnSeed::Group(group) => JobRef::Group(format!("g{group}").into()),
        },
        accept: match seed.on {
            OnSeed::Group(_) => FinalStatuses::default(),
            _ => FinalStatuses {
                success: seed.accept & 1 > 0,
                error: seed.accept & 2 > 0,
                canceled: seed.accept & 4 > 0,
            },
        },
    };
    OpSpec {
        kind: KINDS[seed.kind].into(),
        payload: Payload::Args(Json("{}".into())),
        priority: seed.priority.map(Priority),
        depends: seed.depends.iter().map(depends).collect(),
    }
}

fn batch_name(number: usize) -> Box<str> {
    format!("member{number}").into()
}

/// Changed inputs repeat a job only if its key is derived, so the logs need both forms.
fn unique_key(number: usize) -> String {
    if number.is_multiple_of(2) { format!("u{number}") } else { format!("command-{number:032x}") }
}
