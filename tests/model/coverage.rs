//! Checks that the generator covers every case. The model comparison proves nothing about cases that never occur.

use std::collections::BTreeMap;

use raftq_core::query::wait_reasons::WaitReason;
use raftq_types::{
    applied::{CommandResponse, ScheduleEvent, SubmitOutcome},
    command::{Command, LeaseAction, LeaseActionModifier, ReleaseCause, ScheduleChange, WorkerChange},
    job::{CancelSignal, LeaseEnd, StopRequest},
    refusal::{Refusal, StateCause},
    schedule::SlotOutcome,
};

use crate::harness::{
    agreement::Pair,
    generate::{ENTRIES, seeded_log},
    reference::{Effects, Job, Model},
};

/// The responses that each command must have returned.
const EXPECTED: &[(&str, &[&str])] = &[
    (
        "submit",
        &[
            "ok",
            "existed",
            "retried",
            "replaced",
            "conflict",
            "invalid",
            "aborted",
            "queue_full",
            "drained",
            "too_large",
        ],
    ),
    ("claim", &["ok", "not_found", "claimed", "conflict", "finished", "invalid"]),
    ("start", &["ok", "stale_lease", "not_claimed", "not_found"]),
    ("touch", &["ok", "stale_lease", "not_claimed", "not_found", "invalid"]),
    ("success", &["ok", "stale_lease", "not_claimed", "not_found", "invalid", "too_large"]),
    ("success, deferring", &["ok", "stale_lease", "invalid"]),
    ("remove", &["ok", "stale_lease", "not_claimed", "not_found"]),
    ("with priority", &["ok", "stale_lease"]),
    ("failure", &["ok", "stale_lease", "not_claimed", "not_found", "invalid"]),
    (
        "held by",
        &[
            "worker",
            "delay",
            "run_at",
            "job",
            "buried",
            "on hold",
            "excluded",
            "unschedulable",
            "reserved slot",
            "reserved worker",
            "queue",
            "all",
            "limit",
            "rate",
        ],
    ),
    ("impossible", &["as it became ready", "by a tick"]),
    ("list", &["replaces a job"]),
    ("release", &["ok", "stale_lease", "not_claimed", "not_found"]),
    ("release, unstarted", &["ok", "not_claimed"]),
    ("release, snoozed", &["ok", "not_claimed"]),
    ("release, interrupted", &["ok", "not_claimed"]),
    ("stops", &["timeout", "recall", "pending hold", "grace expired", "expired after timeout", "expired after kill"]),
    ("bury held", &["ok", "stale_lease", "not_claimed", "not_found"]),
    ("leases", &["invalid"]),
    ("cancel", &["ok", "not_found", "not_cancelable", "finished", "invalid"]),
    ("kick", &["ok", "unchanged", "not_found", "conflict", "queue_full", "invalid"]),
    ("bury", &["ok", "unchanged", "not_found", "claimed", "finished", "invalid"]),
    ("priority", &["ok", "unchanged", "not_found", "invalid"]),
    ("archive", &["ok", "unchanged", "not_found", "not_final", "invalid"]),
    ("autoarchive", &["ok", "invalid"]),
    ("delete", &["ok", "not_found", "claimed", "canceling", "conflict", "invalid"]),
    ("drain", &["ok", "invalid"]),
    ("edit", &["ok", "unchanged", "not_found", "finished", "canceling", "claimed", "conflict", "invalid", "too_large"]),
    ("if", &["ok", "unchanged", "conflict", "not_found", "finished", "claimed", "invalid"]),
    ("chunk", &["ok", "unchanged", "not_found", "not_final", "finished", "invalid"]),
    ("worker", &["ok", "invalid", "not_found"]),
    ("evict", &["ok", "conflict", "not_found"]),
    ("pause worker", &["ok", "not_found"]),
    ("edit limit", &["ok", "invalid"]),
    ("delay limit", &["ok", "invalid"]),
    ("fair", &["ok", "invalid"]),
    ("scheduling", &["unhealthy worker", "prefetch"]),
    ("settings", &["ok", "invalid"]),
    ("failure command", &["ok", "invalid"]),
    ("notify", &["ok"]),
    ("pool", &["ok", "invalid"]),
    ("environment", &["ok"]),
    ("forget", &["ok", "not_found"]),
    ("forget queue", &["ok", "not_found"]),
    ("pause for", &["ok", "invalid"]),
    ("schedule", &["ok", "invalid", "conflict", "not_found"]),
    ("schedule run", &["ok", "existed", "drained", "queue_full", "not_found"]),
    ("slot", &["submitted", "existed", "overlapped", "missed", "refused"]),
    ("any", &["key conflict", "key_expired", "wrong key"]),
    ("retained", &["ten attempts of more", "a hundred reasons of more", "newest lines", "an attempt without outputs"]),
    ("retained", &["attempts of an ended job"]),
    ("names", &["used in a row", "dropped", "too many to drop at once"]),
    ("effects", &["stop: term", "stop: kill", "lease ended", "removed", "settings"]),
    ("effects on schedules", &["defined", "paused", "resumed", "removed", "slot"]),
];
const SEEDS: u64 = 120;
const TIMES: u32 = 2;

#[test]
fn generate_logs_covers_every_command_and_rejection() {
    let mut coverage = BTreeMap::new();
    for seed in 0..SEEDS {
        let mut pair = Pair::new();
        for step in seeded_log(seed, ENTRIES) {
            let dropped = pair.model.names_dropped;
            let (requests, responses) = pair.model_only(&step);

            for (request, response) in requests.iter().zip(&responses) {
                count(&mut coverage, &request.command, response);
            }
            for job in pair.model.effects.news.iter().filter_map(|id| pair.model.jobs.get(id)) {
                count_retained(&mut coverage, job);
            }
            count_effects(&mut coverage, &pair.model.effects);
            count_scheduling(&mut coverage, &pair.model);
            count_stops(&mut coverage, &pair.model);
            count_names(&mut coverage, &pair.model, pair.model.names_dropped - dropped);
            for held_by in pair.model.live().flat_map(|job| pair.model.held_by(job)) {
                *coverage.entry(("held by", obstacle(&held_by))).or_default() += 1;
            }
        }

        *coverage.entry(("list", "replaces a job")).or_default() += pair.model.replaced;
        for (when, index) in [("as it became ready", 0), ("by a tick", 1)] {
            *coverage.entry(("impossible", when)).or_default() += pair.model.found_impossible[index];
        }
        for taken in pair.model.schedules.values().flat_map(|schedule| &schedule.taken) {
            *coverage.entry(("slot", outcome(&taken.outcome))).or_default() += 1;
        }
    }

    for (verb, outcomes) in EXPECTED {
        for outcome in *outcomes {
            let times = coverage.get(&(*verb, *outcome)).copied().unwrap_or_default();
            assert!(times >= TIMES, "{verb}: {outcome} was reached {times} times; all: {coverage:?}");
        }
    }
}

type Coverage = BTreeMap<(&'static str, &'static str), u32>;

fn count(coverage: &mut Coverage, command: &Command, answer: &CommandResponse) {
    let mut note = |verb, outcome| *coverage.entry((verb, outcome)).or_default() += 1;
    match answer {
        CommandResponse::Refused(Refusal::Conflict { .. })
            if !matches!(command, Command::Schedule(_) | Command::IfVersion { .. }) =>
        {
            note("any", "key conflict");
        }
        CommandResponse::Refused(refusal @ Refusal::KeyExpired { .. }) => note("any", refusal.code()),
        CommandResponse::Refused(refusal) if refusal.field() == Some("idempotency-key") => {
            note("any", "wrong key");
        }
        CommandResponse::Refused(refusal) => note(verb(command), refusal.code()),
        CommandResponse::Submitted(all) => all.iter().for_each(|each| {
            let outcome = each.as_ref().map(|submitted| match submitted.outcome {
                SubmitOutcome::Created => "ok",
                SubmitOutcome::Existing => "existed",
                SubmitOutcome::Retried => "retried",
                SubmitOutcome::Replaced => "replaced",
            });
            let verb = if let Command::Schedule(_) = command { verb(command) } else { "submit" };
            note(verb, outcome.unwrap_or_else(Refusal::code));
        }),
        CommandResponse::Claimed(all) => all.iter().for_each(|each| note("claim", code(each))),
        CommandResponse::Jobs(all) | CommandResponse::Chunk { results: all, .. } => all.iter().for_each(|each| {
            let outcome = each.as_ref().map(|brief| if brief.changed { "ok" } else { "unchanged" });
            note(verb(command), outcome.unwrap_or_else(Refusal::code));
        }),
        CommandResponse::Leases { results, .. } => {
            let Command::Leases { items, .. } = command else { panic!("only calls under leases are answered so") };
            items.iter().zip(results).for_each(|(item, result)| note(action(&item.action), code(result)));
            let is_late = |result: &&Result<_, _>| **result == Err(StateCause::GraceExpired.into());
            results.iter().filter(is_late).for_each(|_| note("stops", "grace expired"));
        }
        CommandResponse::Evicted { .. }
        | CommandResponse::Delivered(_)
        | CommandResponse::Signaled { .. }
        | CommandResponse::Deployed(_)
        | CommandResponse::Done
        | CommandResponse::Archived { .. }
        | CommandResponse::Drain(_)
        | CommandResponse::Pool(_) => note(verb(command), "ok"),
    }
}

fn count_retained(coverage: &mut Coverage, job: &Job) {
    let mut note = |case, is_reached| *coverage.entry(("retained", case)).or_default() += u32::from(is_reached);
    note("ten attempts of more", job.ops.iter().any(|op| op.history.len() > 10));
    note("a hundred reasons of more", job.reasons.len() > 100);
    note("newest lines", job.log_dropped > 0);
    note("an attempt without outputs", job.has_omitted());
    note("attempts of an ended job", job.status().is_final() && job.ops.iter().any(|op| !op.history.is_empty()));
}

/// Counts how idempotency names were dropped. `dropped` is the count for one entry, which has at most a few ticks.
fn count_names(coverage: &mut Coverage, model: &Model, dropped: u32) {
    let mut note = |case, is_reached| *coverage.entry(("names", case)).or_default() += u32::from(is_reached);
    note("used in a row", model.keys.values().any(|name| name.rises > 32));
    note("dropped", dropped > 0);
    note("too many to drop at once", dropped >= 256);
}

fn count_scheduling(coverage: &mut Coverage, model: &Model) {
    let mut note = |case, is_reached| *coverage.entry(("scheduling", case)).or_default() += u32::from(is_reached);
    note("unhealthy worker", model.workers.values().any(|worker| worker.failure_streak.is_some()));
    note("prefetch", model.live().any(|job| job.leased_op().is_some_and(|(_, lease)| lease.prefetched)));
}

fn count_stops(coverage: &mut Coverage, model: &Model) {
    let mut note = |case, is_reached| *coverage.entry(("stops", case)).or_default() += u32::from(is_reached);
    for job in model.effects.news.iter().filter_map(|id| model.jobs.get(id)) {
        note("recall", model.stop_request(job) == Some(StopRequest::Recall));
        note("pending hold", job.leased_op().is_some_and(|(_, lease)| lease.hold_after));
        let expired = job.ops.iter().filter(|op| matches!(op.last, Some((_, LeaseEnd::Expired))));
        for reason in expired.filter_map(|op| op.history.last()?.fail_reason.as_deref()) {
            note("expired after timeout", reason == "time");
            note("expired after kill", reason == "killed");
        }
    }
    note("timeout", model.jobs.values().any(|job| model.stop_request(job) == Some(StopRequest::Timeout)));
}

fn count_effects(coverage: &mut Coverage, effects: &Effects) {
    let mut note = |case, times: usize| *coverage.entry(("effects", case)).or_default() += times as u32;
    let stops = |expected_signal| effects.stops.iter().filter(|(_, _, signal)| *signal == expected_signal).count();
    note("stop: term", stops(CancelSignal::Term));
    note("stop: kill", stops(CancelSignal::Kill));
    note("lease ended", effects.leases_ended.len());
    note("removed", effects.removed.len());
    note("settings", usize::from(effects.settings));
    for (_, news) in &effects.schedules {
        *coverage.entry(("effects on schedules", event_name(news))).or_default() += 1;
    }
}

fn event_name(news: &ScheduleEvent) -> &'static str {
    match news {
        ScheduleEvent::Defined => "defined",
        ScheduleEvent::Paused => "paused",
        ScheduleEvent::Resumed => "resumed",
        ScheduleEvent::Removed => "removed",
        ScheduleEvent::Taken(_) => "slot",
    }
}

fn code<T>(result: &Result<T, Refusal>) -> &'static str {
    result.as_ref().map_or_else(Refusal::code, |_| "ok")
}

fn verb(command: &Command) -> &'static str {
    match command {
        Command::Submit { .. } | Command::SubmitOnce { .. } | Command::SubmitAgain { .. } => "submit",
        Command::Claim(_) => "claim",
        Command::Cancel { .. } => "cancel",
        Command::Requeue { .. } => "kick",
        Command::Hold { .. } => "bury",
        Command::Priority { .. } => "priority",
        Command::Archive { .. } => "archive",
        Command::Delete { .. } => "delete",
        Command::Edit { .. } | Command::EditNeeds { .. } => "edit",
        Command::IfVersion { .. } => "if",
        Command::Chunk { .. } => "chunk",
        Command::Schedule(ScheduleChange::Run { .. }) => "schedule run",
        Command::Schedule(_) => "schedule",
        Command::Worker(WorkerChange::Evict { .. }) => "evict",
        Command::PauseWorker { .. } => "pause worker",
        Command::EditLimit { .. } => "edit limit",
        Command::Fair { .. } => "fair",
        Command::Worker(_) => "worker",
        Command::Policy(_) => "settings",
        Command::PolicyAndFailureCommand(..) => "failure command",
        Command::Tell(_) => "notify",
        Command::Pool(_) => "pool",
        Command::Environment { .. } => "environment",
        Command::Forget { .. } => "forget",
        Command::Autoarchive(_) => "autoarchive",
        Command::Drain { .. } => "drain",
        Command::Leases { .. } => "leases",
        Command::ForgetQueue { .. } => "forget queue",
        Command::PauseFor { .. } => "pause for",
        _ => "other",
    }
}

fn outcome(outcome: &SlotOutcome) -> &'static str {
    match outcome {
        SlotOutcome::Submitted(_) => "submitted",
        SlotOutcome::Existed(_) => "existed",
        SlotOutcome::Overlapped(_) => "overlapped",
        SlotOutcome::Missed => "missed",
        SlotOutcome::Refused(_) => "refused",
    }
}

fn obstacle(held_by: &WaitReason) -> &'static str {
    match held_by {
        WaitReason::Worker(_) => "worker",
        WaitReason::Delay => "delay",
        WaitReason::RunAt => "run_at",
        WaitReason::Job(_) => "job",
        WaitReason::Group(_) => "group",
        WaitReason::Failed => "buried",
        WaitReason::Held => "on hold",
        WaitReason::Unschedulable => "unschedulable",
        WaitReason::LimitSlotReserved(_) => "reserved slot",
        WaitReason::WorkerReserved(_) => "reserved worker",
        WaitReason::StartFailed(_) => "excluded",
        WaitReason::QueuePaused => "queue",
        WaitReason::AllPaused => "all",
        WaitReason::Limit { .. } => "limit",
        WaitReason::PoolInactive => "pool",
        WaitReason::NoWorker => "no worker",
        WaitReason::NoFittingWorker => "unfit",
        WaitReason::RateLimited { .. } => "rate",
        WaitReason::WorkerPaused => "worker paused",
        WaitReason::Step(_) => "step",
    }
}

fn action(action: &LeaseAction) -> &'static str {
    match action {
        LeaseAction::Start { .. } => "start",
        LeaseAction::Touch { .. } => "touch",
        LeaseAction::Success { .. } => "success",
        LeaseAction::SuccessKeepingJobs { .. } => "success, deferring",
        LeaseAction::Failure { .. } => "failure",
        LeaseAction::Release { .. } => "release",
        LeaseAction::ReleaseWithCause { cause: ReleaseCause::Unstarted, .. } => "release, unstarted",
        LeaseAction::ReleaseWithCause { cause: ReleaseCause::Snoozed, .. } => "release, snoozed",
        LeaseAction::ReleaseWithCause { .. } => "release, interrupted",
        LeaseAction::GiveUp { .. } => "bury held",
        LeaseAction::With(_, LeaseActionModifier::Remove) => "remove",
        LeaseAction::With(_, LeaseActionModifier::Priority(_)) => "with priority",
        LeaseAction::With(_, LeaseActionModifier::DelayLimit { .. }) => "delay limit",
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
        ) => "steps",
    }
}
