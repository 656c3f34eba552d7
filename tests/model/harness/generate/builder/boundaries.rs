//! Injects boundary values into requests: zero, one, the maximum, and values above the maximum.

use std::sync::Arc;

use raftq_types::{
    command::{
        Claim, Command, FinishReport, Free, LeaseAction, LeaseActionModifier, LeaseItem, PolicyChange, ScheduleChange,
        WorkerChange,
    },
    ids::JobId,
    job::{JobRef, Spec, StartTime},
    schedule::Timing,
};

/// The largest integer that JSON represents exactly, and the limit of most fields.
const EXACT: u64 = (1 << 53) - 1;
const BOUNDARIES: [u64; 6] = [0, 1, u32::MAX as u64, EXACT, EXACT + 1, u64::MAX];

/// A numeric field of a request.
enum Number<'a> {
    U32(&'a mut u32),
    U64(&'a mut u64),
    I64(&'a mut i64),
}

/// Changes one number of the command, if it has any.
pub fn inject(command: &mut Command, field_index: usize, value_index: usize) {
    let mut numbers = of_command(command);
    let count = numbers.len();
    let value = BOUNDARIES[value_index % BOUNDARIES.len()];
    match numbers.get_mut(field_index % count.max(1)) {
        Some(Number::U32(number)) => **number = u32::try_from(value).unwrap_or(u32::MAX),
        Some(Number::U64(number)) => **number = value,
        Some(Number::I64(number)) => **number = i64::try_from(value).unwrap_or(i64::MIN),
        None => {}
    }
}

fn of_command(command: &mut Command) -> Vec<Number<'_>> {
    match command {
        Command::Submit { jobs, .. } | Command::SubmitOnce { jobs, .. } | Command::SubmitAgain { jobs, .. } => {
            jobs.iter_mut().flatten().flat_map(of_spec).collect()
        }
        Command::Claim(claim) => of_claim(claim),
        Command::Leases { items, claim } => {
            let items = items.iter_mut().flat_map(of_item);
            items.chain(claim.iter_mut().flat_map(of_claim)).collect()
        }
        Command::Cancel { ids, .. }
        | Command::Requeue { ids }
        | Command::Hold { ids, .. }
        | Command::Archive { ids }
        | Command::Delete { ids } => of_ids(ids).collect(),
        Command::Priority { ids, priority } => of_ids(ids).chain([Number::I64(&mut priority.0)]).collect(),
        Command::Autoarchive(autoarchive) => {
            autoarchive.age_ms.iter_mut().map(Number::U64).chain([Number::U32(&mut autoarchive.limit)]).collect()
        }
        Command::Edit { edit, .. } | Command::EditNeeds { edit, .. } => {
            edit.spec.iter_mut().flatten().flat_map(of_spec).collect()
        }
        Command::Pool(change) => change.size.iter_mut().map(Number::U32).collect(),
        Command::Limit { max, .. } => max.iter_mut().map(Number::U32).collect(),
        Command::Policy(change) | Command::PolicyAndFailureCommand(change, _) => of_policy(change),
        Command::Worker(change) => of_worker(change),
        Command::PauseFor { for_ms, .. } => vec![Number::U64(for_ms)],
        Command::Schedule(ScheduleChange::Put { definition, .. }) => {
            let every = match &mut definition.timing {
                Timing::Every { ms } => Some(Number::U64(ms)),
                Timing::Cron { .. } => None,
            };
            every.into_iter().chain(of_spec(&mut definition.spec)).collect()
        }
        _ => Vec::new(),
    }
}

fn of_ids(ids: &mut [JobId]) -> impl Iterator<Item = Number<'_>> {
    ids.iter_mut().map(|id| Number::U64(&mut id.0))
}

fn of_spec(spec: &mut Arc<Spec>) -> Vec<Number<'_>> {
    let spec = Arc::make_mut(spec);
    let policy = &mut spec.policy;
    let mut numbers =
        vec![Number::U32(&mut policy.retries), Number::U32(&mut policy.lost_limit), Number::U64(&mut policy.lease_ms)];
    // With a cap of 0, only the jitter determines whether there is a delay, and the model cannot predict the jitter.
    if policy.backoff_cap_ms > 0 {
        numbers.push(Number::U64(&mut policy.backoff_base_ms));
    }
    numbers.extend(policy.no_retry_after_ms.iter_mut().map(Number::U64));
    numbers.extend(spec.priority.iter_mut().map(|priority| Number::I64(&mut priority.0)));
    numbers.extend(spec.limits.iter_mut().filter_map(|(_, max)| max.as_mut()).map(Number::U32));

    match &mut spec.when {
        StartTime::Now => {}
        StartTime::Delay(ms) => numbers.push(Number::U64(ms)),
        StartTime::RunAt(at) => numbers.push(Number::U64(&mut at.0)),
    }
    if let Some(needs) = &mut spec.needs {
        numbers.push(Number::U32(&mut needs.cores_milli));
        numbers.extend([&mut needs.ram_mb, &mut needs.disk_mb, &mut needs.time_s].map(Number::U64));
    }
    for depends in spec.ops.iter_mut().flat_map(|op| &mut op.depends) {
        match &mut depends.on {
            JobRef::Id(id) => numbers.push(Number::U64(&mut id.0)),
            JobRef::Back(back) => numbers.push(Number::U32(back)),
            JobRef::Named(_) | JobRef::Group(_) => {}
        }
    }
    numbers
}

fn of_claim(claim: &mut Claim) -> Vec<Number<'_>> {
    let mut numbers = vec![Number::U32(&mut claim.pid), Number::U32(&mut claim.max)];
    numbers.extend(claim.lease_ms.iter_mut().map(Number::U64));
    numbers.extend(claim.free.iter_mut().flat_map(of_free));
    numbers
}

fn of_free(free: &mut Free) -> impl Iterator<Item = Number<'_>> {
    let Free { cores_milli, ram_mb, disk_mb, time_s } = free;
    [cores_milli, ram_mb, disk_mb, time_s].into_iter().flatten().map(Number::U64)
}

fn of_item(item: &mut LeaseItem) -> Vec<Number<'_>> {
    let LeaseItem { job, lease, action } = item;
    let mut numbers = of_action(action);
    numbers.extend([&mut job.0, &mut lease.0].map(Number::U64));
    numbers
}

fn of_action(action: &mut LeaseAction) -> Vec<Number<'_>> {
    match action {
        LeaseAction::Start { pid, .. } => pid.iter_mut().map(Number::U32).collect(),
        LeaseAction::Touch { log_seq, .. } => log_seq.iter_mut().map(Number::U64).collect(),
        LeaseAction::Success { report, .. } | LeaseAction::SuccessKeepingJobs { report, .. } => of_report(report),
        LeaseAction::Failure { delay_ms, report, .. } => {
            delay_ms.iter_mut().map(Number::U64).chain(of_report(report)).collect()
        }
        LeaseAction::Release { delay_ms, .. } | LeaseAction::ReleaseWithCause { delay_ms, .. } => {
            vec![Number::U64(delay_ms)]
        }
        LeaseAction::GiveUp { .. } | LeaseAction::Record(_) | LeaseAction::Suspend(_) => Vec::new(),
        LeaseAction::With(
            action,
            LeaseActionModifier::FailedSteps(_)
            | LeaseActionModifier::Run(_)
            | LeaseActionModifier::Receipt(_)
            | LeaseActionModifier::Continue
            | LeaseActionModifier::Inherit(_)
            | LeaseActionModifier::History(_)
            | LeaseActionModifier::RaisedByHandler
            | LeaseActionModifier::Log { .. }
            | LeaseActionModifier::Remove
            | LeaseActionModifier::DelayLimit { .. },
        ) => of_action(action),
        LeaseAction::With(action, LeaseActionModifier::Priority(priority)) => {
            let mut numbers = of_action(action);
            numbers.push(Number::I64(&mut priority.0));
            numbers
        }
    }
}

fn of_report(report: &mut FinishReport) -> Vec<Number<'_>> {
    let FinishReport { wall_ms, cpu_ms, peak_ram_mb, log_seq, .. } = report;
    [wall_ms, cpu_ms, peak_ram_mb, log_seq].into_iter().flatten().map(Number::U64).collect()
}

fn of_policy(change: &mut PolicyChange) -> Vec<Number<'_>> {
    let PolicyChange { live_jobs_max, archive_after_ms, delete_after_ms, pool_timeout_ms, .. } = change;
    let ages = [archive_after_ms, delete_after_ms].into_iter().flatten().flatten();
    ages.chain([live_jobs_max, pool_timeout_ms].into_iter().flatten()).map(Number::U64).collect()
}

fn of_worker(change: &mut WorkerChange) -> Vec<Number<'_>> {
    match change {
        WorkerChange::Put { ttl_ms, resources, .. } | WorkerChange::Serving { ttl_ms, resources, .. } => {
            resources.iter_mut().flat_map(of_free).chain([Number::U64(ttl_ms)]).collect()
        }
        WorkerChange::Pool { resources, .. } => of_free(resources).collect(),
        WorkerChange::Remove { .. }
        | WorkerChange::Register(_)
        | WorkerChange::Evict { .. }
        | WorkerChange::EvictInstance { .. } => Vec::new(),
    }
}
