//! Builds claims and lease calls.

use std::sync::Arc;

use raftq_types::{
    command::{Claim, ClaimTarget, FinishReport, Free, LeaseAction, LeaseActionModifier, LeaseItem},
    ids::{JobId, LeaseId, Priority},
    job::Json,
};

use super::{
    KINDS, QUEUES, RequestBuilder, free,
    job_ids::{id, ids, recent},
};
use crate::harness::generate::{
    StateView,
    leases::{
        ActionSeed, ClaimSeed, FreeSeed, ItemSeed, LeaseChoice, OversizedField, RefusedChildren, ReportSeed, ResultSeed,
    },
    picks::Pick,
};

/// The memory of each machine, which equals the request of the largest regular job.
const MACHINE_MB: u64 = 500;

impl RequestBuilder {
    pub(super) fn item(&mut self, state: &dyn StateView, seed: &ItemSeed) -> LeaseItem {
        let leased: Vec<(JobId, LeaseId)> = state.jobs().filter_map(|job| Some((job.id, job.lease?))).collect();
        let (job, lease) = match seed.lease {
            LeaseChoice::Again(pick) if !self.calls.is_empty() => {
                return recent(&self.calls, pick).expect("the list is not empty").clone();
            }
            LeaseChoice::Current(pick) | LeaseChoice::Again(pick) if !leased.is_empty() => leased[pick % leased.len()],
            LeaseChoice::Granted(pick) if !self.granted.is_empty() => {
                *recent(&self.granted, pick).expect("the list is not empty")
            }
            LeaseChoice::Latest => self.granted.last().copied().unwrap_or((JobId(1), LeaseId(1))),
            LeaseChoice::MadeUp(pick) => (id(state, pick), LeaseId(state.last_lease().0 + 7)),
            LeaseChoice::Current(pick) | LeaseChoice::Granted(pick) | LeaseChoice::Again(pick) => {
                (id(state, Pick::Any(pick)), LeaseId(1))
            }
        };
        let item = LeaseItem { job, lease, action: self.action(state, job, &seed.action) };
        self.calls.push(item.clone());
        item
    }

    fn action(&self, state: &dyn StateView, job: JobId, seed: &ActionSeed) -> LeaseAction {
        match seed {
            ActionSeed::Start { pid } => {
                LeaseAction::Start { host: pid.map(|pid| format!("host{pid}").into()), pid: *pid }
            }
            ActionSeed::Touch { lines: count, line_bytes, seq, progress, checkpoint, oversized } => {
                let number = |number: &Option<u8>| number.map(|number| Json(number.to_string().into()));
                let mut log = lines(*count, *line_bytes);
                let mut progress = number(progress);
                let mut checkpoint = number(checkpoint);
                match oversized {
                    Some(OversizedField::Line) => log.push(("note".into(), text(4_097))),
                    Some(OversizedField::Progress) => progress = Some(Json(text(4_097))),
                    Some(OversizedField::Checkpoint) => checkpoint = Some(Json(text((256 << 10) + 1))),
                    _ => {}
                }
                LeaseAction::Touch { log, log_seq: *seq, progress, checkpoint }
            }
            ActionSeed::Success { children, refused, result: result_seed, report: seed, remove } => {
                let result = result(state.free_bytes(job), *result_seed);
                let jobs = self.specs(state, children);
                let report = Box::new(report(seed));
                let success = match refused {
                    RefusedChildren::Deferred => LeaseAction::SuccessKeepingJobs { result, jobs, report },
                    RefusedChildren::Reported => LeaseAction::Success { result, jobs, atomic_children: false, report },
                    RefusedChildren::RejectFinish => {
                        LeaseAction::Success { result, jobs, atomic_children: true, report }
                    }
                };
                if *remove { LeaseAction::With(Box::new(success), LeaseActionModifier::Remove) } else { success }
            }
            ActionSeed::Failure { reason, retryable, delay_ms, report: seed } => LeaseAction::Failure {
                fail_reason: (*reason).into(),
                retryable: *retryable,
                delay_ms: *delay_ms,
                report: Box::new(report(seed)),
            },
            ActionSeed::Release { delay_ms, has_text, priority } => with_priority(
                *priority,
                LeaseAction::Release { delay_ms: *delay_ms, reason: has_text.then(|| "must go".into()) },
            ),
            ActionSeed::GiveUp { has_text, priority } => {
                with_priority(*priority, LeaseAction::GiveUp { reason: has_text.then(|| "looks wrong".into()) })
            }
        }
    }
}

fn with_priority(priority: Option<i64>, action: LeaseAction) -> LeaseAction {
    let extra = priority.map(|priority| LeaseActionModifier::Priority(Priority(priority)));
    extra.map_or(action.clone(), |extra| LeaseAction::With(Box::new(action), extra))
}

pub fn claim(state: &dyn StateView, seed: &ClaimSeed) -> Claim {
    let worker = format!("worker{}", seed.worker);
    let wanted = match &seed.ids {
        Some(picks) if seed.any_state => ClaimTarget::AnyState(ids(state, picks)),
        Some(picks) => ClaimTarget::Ids(ids(state, picks)),
        None if seed.pool && seed.start && state.rules().prefetch => {
            ClaimTarget::Ahead { queues: queues(seed), slots: seed.max / 2 }
        }
        None => ClaimTarget::Queues(queues(seed)),
    };

    let rival = (state.rules().backfilling && seed.max % 2 == 1).then(|| {
        let queues = ClaimTarget::Queues(QUEUES.map(Into::into).into());
        Claim { max: 2, ..Claim::of(&format!("worker{}", seed.worker + 1), queues) }
    });

    Claim {
        free: seed.free.as_ref().map(|seed| match seed {
            FreeSeed::Amounts(amounts) => free(amounts),
            FreeSeed::Left => remaining_capacity(state, &worker),
        }),
        host: "host".into(),
        pid: 40 + seed.worker as u32,
        pool: seed.pool,
        kinds: seed.kind.map(|kind| vec![KINDS[kind].into()]),
        resource_groups: seed.resource_group.map(|group| vec![format!("rg{group}").into()]),
        max: seed.max,
        lease_ms: seed.lease_ms,
        start: seed.start,
        rivals: rival.into_iter().collect(),
        ..Claim::of(&worker, wanted)
    }
}

fn queues(seed: &ClaimSeed) -> Vec<Arc<str>> {
    seed.queues.iter().map(|queue| QUEUES[*queue].into()).collect()
}

fn remaining_capacity(state: &dyn StateView, worker: &str) -> Free {
    let taken_mb = state.held_ram_mb(worker).into_iter().fold(0, u64::saturating_add);
    Free { ram_mb: Some(MACHINE_MB.saturating_sub(taken_mb)), ..Free::default() }
}

fn lines(count: usize, bytes: usize) -> Vec<(Box<str>, Box<str>)> {
    (0..count).map(|number| ("note".into(), format!("{number:0bytes$}").into())).collect()
}

pub fn text(bytes: usize) -> Box<str> {
    "x".repeat(bytes).into()
}

/// Builds a result that reaches or exceeds the job's size limit, given the data that the job already stores.
fn result(free_bytes: usize, seed: ResultSeed) -> Option<Json> {
    match seed {
        ResultSeed::None => None,
        ResultSeed::Small => Some(Json("{\"rows\": 3}".into())),
        ResultSeed::Filling(left) => Some(Json(text(free_bytes.saturating_sub(left).max(1)))),
        ResultSeed::TooLarge => Some(Json(text(free_bytes + 1))),
    }
}

fn report(seed: &ReportSeed) -> FinishReport {
    let [stdout, stderr] = seed.outputs.map(|bytes| bytes.map(text));
    let mut report = FinishReport {
        exit_code: seed.more,
        error: seed.more.map(|code| {
            if code == 2 { "there is no space left in /tmp".into() } else { format!("ended with {code}").into() }
        }),
        stdout,
        stderr,
        wall_ms: seed.wall_ms,
        cpu_ms: seed.more.map(|_| 12),
        peak_ram_mb: seed.peak_mb,
        shell: seed.more.map(|_| "bash".into()),
        log: lines(seed.lines, seed.line_bytes),
        log_seq: seed.seq,
        ..FinishReport::default()
    };

    match seed.oversized {
        Some(OversizedField::Error) => report.error = Some(text(4_097)),
        Some(OversizedField::Stdout) => report.stdout = Some(text(65_537)),
        Some(OversizedField::Stderr) => report.stderr = Some(text(65_537)),
        Some(OversizedField::Line) => report.log.push(("note".into(), text(4_097))),
        _ => {}
    }
    report
}
