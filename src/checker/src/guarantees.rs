//! One check for each guarantee in docs/about/guarantees.md that a history can verify.

use std::time::Duration;

use raftq_types::{
    ids::{JobId, LeaseId},
    job::Status,
};

use super::{
    history::{CallOutcome, DrainOperation, FinishKind, JobCall, JobModel, Observations, Operation, ResponseTime},
    linearizability::{TimedCall, is_linearizable},
};

type CheckResult = Result<(), String>;
type Guarantee = (&'static str, fn(&Observations) -> CheckResult);

const GUARANTEES: [Guarantee; 12] = [
    ("P1", p01_acknowledged_jobs_exist),
    ("P2", p02_ids_increase),
    ("P3", p03_leases_increase),
    ("P4", p04_canceled_jobs_never_start),
    ("P5", p05_drain_holds),
    ("P7", p07_retries_apply_once),
    ("P8", p08_finished_jobs_stay_readable),
    ("P10", p10_nothing_fires_early),
    // P6 comes after the checks above because their violations can also fail P6, which has a less specific message.
    ("P6", p06_each_job_is_one_register),
    ("P9", p09_members_agree),
    ("P11", p11_responses_meet_deadlines),
    ("P12", p12_no_job_is_forgotten),
];

/// How long after its deadline a response may arrive, to allow for a busy process.
const DEADLINE_TOLERANCE: Duration = Duration::from_secs(2);

/// # Errors
/// Returns the first violated guarantee and the evidence.
pub fn check_guarantees(observations: &Observations) -> CheckResult {
    if let Some(fault) = observations.faults.first() {
        return Err(fault.clone());
    }
    GUARANTEES
        .iter()
        .try_for_each(|(name, holds)| holds(observations).map_err(|violation| format!("{name}: {violation}")))
}

fn p01_acknowledged_jobs_exist(observations: &Observations) -> CheckResult {
    match missing_jobs(observations).find(|(_, has_ended)| !has_ended) {
        Some((id, _)) => Err(format!("job {id} was acknowledged and is gone: {:?}", observations.jobs[&id])),
        None => Ok(()),
    }
}

fn p08_finished_jobs_stay_readable(observations: &Observations) -> CheckResult {
    match missing_jobs(observations).find(|(_, has_ended)| *has_ended) {
        Some((id, _)) => Err(format!("job {id} has ended and is gone: {:?}", observations.jobs[&id])),
        None => Ok(()),
    }
}

/// Returns the acknowledged jobs that a read did not find and that no client could have deleted, along with whether
/// each job had finished.
fn missing_jobs(observations: &Observations) -> impl Iterator<Item = (JobId, bool)> {
    let reads = observations.jobs.iter().flat_map(|(id, calls)| calls.iter().map(move |read| (*id, calls, read)));
    reads.filter(|(.., read)| read.call.outcome == Some(CallOutcome::Is(None))).filter_map(|(id, calls, read)| {
        let was_submitted = acknowledged_before(calls, read).any(|operation| operation == Operation::Submit);
        if !was_submitted || may_be_deleted_before(calls, read) {
            return None;
        }

        let had_finished = acknowledged_before(calls, read)
            .any(|operation| matches!(operation, Operation::Cancel | Operation::End(_, FinishKind::Success)));
        Some((id, had_finished))
    })
}

/// The operations that had succeeded when `read` began.
fn acknowledged_before(calls: &[TimedCall<JobCall>], read: &TimedCall<JobCall>) -> impl Iterator<Item = Operation> {
    calls
        .iter()
        .filter(move |timed| timed.ended < read.begun && timed.call.outcome == Some(CallOutcome::Done))
        .map(|timed| timed.call.operation)
}

/// Whether a deletion can have taken effect before `read` ended. A deletion without a response counts too.
fn may_be_deleted_before(calls: &[TimedCall<JobCall>], read: &TimedCall<JobCall>) -> bool {
    calls.iter().any(|timed| {
        timed.call.operation == Operation::Delete
            && timed.begun < read.ended
            && timed.call.outcome != Some(CallOutcome::Refused)
    })
}

/// Checks that the numbers issued to sequential calls increase, and that no number is issued twice, even in a restored
/// cluster.
fn check_increasing(label: &str, calls: &[TimedCall<u64>], elsewhere: impl Iterator<Item = u64>) -> CheckResult {
    // A start sorts before an end at the same time, so such calls count as concurrent.
    let starts = calls.iter().map(|timed| (timed.begun, false, timed.call));
    let ends = calls.iter().map(|timed| (timed.ended, true, timed.call));
    let mut events: Vec<_> = starts.chain(ends).collect();
    events.sort_unstable();

    let mut highest = 0;
    for (_, is_end, number) in events {
        if is_end {
            highest = number.max(highest);
        } else if number <= highest {
            return Err(format!("{label} {number} was given after {highest}"));
        }
    }

    let mut numbers: Vec<u64> = calls.iter().map(|timed| timed.call).chain(elsewhere).collect();
    numbers.sort_unstable();
    match numbers.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(format!("{label} {} was given twice", pair[0])),
        None => Ok(()),
    }
}

/// Returns the numbers issued to the calls that `number` selects.
fn issued_numbers(
    observations: &Observations,
    number: impl Fn(JobId, Operation) -> Option<u64>,
) -> Vec<TimedCall<u64>> {
    let calls = observations.jobs.iter().flat_map(|(id, calls)| calls.iter().map(|timed| (*id, timed)));
    let given = |(id, timed): (JobId, &TimedCall<JobCall>)| {
        Some(TimedCall { begun: timed.begun, ended: timed.ended, call: number(id, timed.call.operation)? })
    };
    calls.filter_map(given).collect()
}

fn p02_ids_increase(observations: &Observations) -> CheckResult {
    let submitted = issued_numbers(observations, |id, operation| (operation == Operation::Submit).then_some(id.0));
    check_increasing("job", &submitted, observations.restored.iter().map(|(job, _)| job.0))
}

fn p03_leases_increase(observations: &Observations) -> CheckResult {
    let granted = issued_numbers(observations, |_, operation| match operation {
        Operation::Grant(lease) => Some(lease.0),
        _ => None,
    });
    check_increasing("lease", &granted, observations.restored.iter().map(|(_, lease)| lease.0))
}

fn p04_canceled_jobs_never_start(observations: &Observations) -> CheckResult {
    for (id, calls) in &observations.jobs {
        let canceled = calls.iter().filter(|timed| timed.call.operation == Operation::Cancel);
        for cancel in canceled.filter(|timed| timed.call.outcome == Some(CallOutcome::Done)) {
            let requeued =
                calls.iter().any(|timed| timed.call.operation == Operation::Requeue && timed.ended > cancel.begun);
            let started = |timed: &TimedCall<JobCall>| matches!(timed.call.operation, Operation::Grant(_));
            if !requeued && calls.iter().any(|timed| started(timed) && timed.begun > cancel.ended) {
                return Err(format!("job {id} was canceled and started: {calls:?}"));
            }
        }
    }
    Ok(())
}

fn p05_drain_holds(observations: &Observations) -> CheckResult {
    let step = |is_open: &bool, call: &DrainOperation| match call {
        DrainOperation::Submit { accepted } => (accepted == is_open).then_some(*is_open),
        DrainOperation::Drain(drained) => Some(!drained),
    };
    if !is_linearizable(true, &observations.drain_calls, step) {
        return Err(format!("a drain did not hold, or held too long: {:?}", observations.drain_calls));
    }
    Ok(())
}

fn p06_each_job_is_one_register(observations: &Observations) -> CheckResult {
    for (id, calls) in observations.jobs.iter().filter(|(id, _)| observations.is_mutable(**id)) {
        if !is_linearizable(JobModel::default(), calls, JobModel::step) {
            let mut calls = calls.clone();
            calls.sort_by_key(|timed| timed.begun);
            return Err(format!("no order explains what was said of job {id}: {calls:?}"));
        }
    }
    Ok(())
}

/// Submitters retry until they get a response, so a job unknown to every submitter is a duplicate created by a retry.
fn p07_retries_apply_once(observations: &Observations) -> CheckResult {
    if let Some([first, again]) = observations.repeats.iter().find(|[first, again]| first != again) {
        return Err(format!("a write was answered with {first:?}, and repeated with {again:?}"));
    }
    let is_unknown = |calls: &[TimedCall<JobCall>]| {
        let is_there = |timed: &TimedCall<JobCall>| !matches!(timed.call.outcome, Some(CallOutcome::Is(None)));
        calls.iter().any(is_there) && calls.iter().all(|timed| timed.call.operation != Operation::Submit)
    };
    match observations.jobs.iter().find(|(_, calls)| is_unknown(calls)) {
        Some((id, calls)) => Err(format!("no submitter was told of job {id}: {calls:?}")),
        None => Ok(()),
    }
}

fn p09_members_agree(observations: &Observations) -> CheckResult {
    let mut states = observations.members.values();
    let first = states.next();
    if states.any(|other| Some(other) != first) {
        return Err(format!("members at the same index hold different rows: {:?}", observations.members));
    }
    Ok(())
}

/// Checks that no job starts before it is due, and that each lease lasts until its holder closes it or it expires. Most
/// leases are longer than the history.
fn p10_nothing_fires_early(observations: &Observations) -> CheckResult {
    for (id, calls) in &observations.jobs {
        let grants = calls.iter().filter_map(|timed| Some((lease(timed.call.operation)?, timed.begun, timed.ended)));
        let mut grants: Vec<_> = grants.collect();
        grants.sort_unstable();
        if let (Some((.., at)), Some(due)) = (grants.first(), observations.due.get(id))
            && at < due
        {
            return Err(format!("job {id} was granted at {at} µs, and due at {due} µs"));
        }

        for pair in grants.windows(2) {
            let [(lease, begun, _), (next, _, at)] = pair else { continue };
            if observations.abandoned_leases.get(lease).is_some_and(|abandoned_leases| begun + abandoned_leases <= *at)
            {
                continue;
            }

            let ends_lease = |timed: &&TimedCall<JobCall>| matches!(timed.call.operation, Operation::End(ended_lease, _) if ended_lease == *lease);
            let may_have_applied =
                |timed: &TimedCall<JobCall>| timed.begun < *at && timed.call.outcome != Some(CallOutcome::Refused);
            if !calls.iter().filter(ends_lease).any(may_have_applied) {
                return Err(format!("nobody had ended lease {lease} of job {id} when lease {next} was granted"));
            }
        }
    }
    Ok(())
}

fn lease(operation: Operation) -> Option<LeaseId> {
    match operation {
        Operation::Grant(lease) => Some(lease),
        _ => None,
    }
}

fn p11_responses_meet_deadlines(observations: &Observations) -> CheckResult {
    match observations.waits.iter().find(|wait| wait.took > wait.allowed + DEADLINE_TOLERANCE) {
        Some(ResponseTime { allowed, took }) => {
            Err(format!("a node had {allowed:?} to answer or refuse, and took {took:?}"))
        }
        None => Ok(()),
    }
}

/// Checks that the jobs of crashed workers are waiting for a retry or an operator once their leases have expired.
fn p12_no_job_is_forgotten(observations: &Observations) -> CheckResult {
    let last_read = |id: &JobId| {
        let reads = observations.jobs.get(id)?.iter().filter(|timed| timed.call.operation == Operation::Read);
        reads.max_by_key(|timed| timed.begun)?.call.outcome
    };
    let leased_statuses =
        [Status::Reserved, Status::Running, Status::Canceling].map(|status| Some(CallOutcome::Is(Some(status))));
    match observations.abandoned_jobs.iter().find(|id| leased_statuses.contains(&last_read(id))) {
        Some(id) => Err(format!("the worker of job {id} is dead, and nobody gets it: {:?}", observations.jobs[id])),
        None => Ok(()),
    }
}
