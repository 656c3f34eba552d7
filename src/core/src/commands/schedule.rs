//! Schedules, which submit jobs periodically. The leader decides when a slot is due (see
//! [`raftq_types::schedule`]), and this module decides the slot's outcome when the entry is applied.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    applied::{CommandResponse, Effect, ScheduleEvent, SubmitOutcome, Submitted},
    command::{
        Definition, DueSlot, ScheduleAdvance, ScheduleChange,
        panic_record::{self, BackgroundTask},
    },
    ids::{JobId, WallMs},
    job::{Reason, Spec, StartTime, Status},
    limits,
    notice::FailureNotice,
    refusal::{ClusterLimit, Constraint, Refusal, StateCause},
    schedule::{MissedSlots, NextSlot, Overlap, Schedule, SlotOutcome, Taken, Timing},
};

use crate::{
    commands::{
        admin::limit,
        schedule_edit,
        submit::{self, environment},
    },
    context::{ApplyContext, notices},
    migrate::replay,
    rows::keys,
};

/// The source of the reason that a schedule's jobs carry.
const REASON_SOURCE: &str = "schedule";

/// Why a schedule submits a job.
#[derive(Clone, Copy)]
enum Trigger {
    Due(WallMs),
    Manual,
    Backfill(WallMs),
}

pub fn change_schedule(context: &mut ApplyContext, change: &ScheduleChange) -> CommandResponse {
    let authorized = match change {
        // A schedule outside the token's scope is reported as not found, which makes no sense for a new definition.
        ScheduleChange::Put { name, .. } | ScheduleChange::PutUnlessDeployed { name, .. } => {
            context.check_schedule(name).map_err(|_| StateCause::ScheduleNameTaken.into())
        }
        ScheduleChange::Remove { name }
        | ScheduleChange::Pause { name, .. }
        | ScheduleChange::Edit { name, .. }
        | ScheduleChange::Run { name }
        | ScheduleChange::Backfill { name, .. } => context.check_schedule(name),
        ScheduleChange::Advance(_) => Ok(()),
    };
    if let Err(refusal) = authorized {
        return CommandResponse::Refused(refusal);
    }

    let changed = match change {
        ScheduleChange::PutUnlessDeployed { name, .. } if context.state.owners.is_deployed(name) => {
            Err(StateCause::Deployed { name: (&**name).into() }.into())
        }
        ScheduleChange::PutUnlessDeployed { name, definition, .. }
            if let Err(refusal) = check_queue(context, name, definition) =>
        {
            Err(refusal)
        }
        ScheduleChange::Put { name, definition, if_absent }
        | ScheduleChange::PutUnlessDeployed { name, definition, if_absent } => {
            check(context, name, definition, &BTreeSet::new()).and_then(|()| put(context, name, definition, *if_absent))
        }
        ScheduleChange::Edit { name, edit } => schedule_edit::edit(context, name, edit),
        ScheduleChange::Remove { name } => remove(context, name),
        ScheduleChange::Pause { name, paused } => pause(context, name, *paused),
        ScheduleChange::Advance(to) => {
            let advanced =
                context.run_background_task(BackgroundTask::Schedule(to.name.clone()), |context| advance(context, to));
            advanced.unwrap_or_else(|| Err(panic_record::panic_rejection()))
        }
        ScheduleChange::Run { name } => return run(context, name),
        ScheduleChange::Backfill { name, slot } => {
            return backfill(context, name, slot)
                .map_or_else(CommandResponse::Refused, |job| CommandResponse::Submitted(vec![Ok(job)]));
        }
    };
    changed.map_or_else(CommandResponse::Refused, |()| CommandResponse::Done)
}

/// Rejects a definition that would move a schedule to another queue. Two applications can have a function of one name.
pub(super) fn check_queue(context: &ApplyContext, name: &Arc<str>, definition: &Definition) -> Result<(), Refusal> {
    if !context.state.rules().queues_separate_applications {
        return Ok(());
    }
    match context.read(keys::ScheduleSpec(name.clone())).filter(|old| old.queue != definition.spec.queue) {
        Some(old) => {
            Err(StateCause::ScheduleOfOtherQueue { name: (&**name).into(), queue: (&*old.queue).into() }.into())
        }
        None => Ok(()),
    }
}

/// Creates or replaces a schedule that has passed [`check`]. A replaced schedule retains its history. Applications define
/// their schedules at every start, so the next slot is recalculated only if the timing has changed.
pub(super) fn put(
    context: &mut ApplyContext,
    name: &Arc<str>,
    definition: &Definition,
    if_absent: bool,
) -> Result<(), Refusal> {
    let old = context.state.schedules.all().get(name).cloned();
    if if_absent && old.is_some() {
        return Err(StateCause::ScheduleExists { name: (&**name).into() }.into());
    }
    if old.is_none() && context.state.schedules.all().len() >= limits::SCHEDULES_MAX {
        let max = limits::SCHEDULES_MAX as u64;
        return Err(StateCause::LimitReached { kind: ClusterLimit::Schedules, max }.into());
    }

    if old.is_none() {
        context.state.owners.release_schedule(&mut context.state.changes, name);
    }
    let mut definition = definition.clone();
    context.apply_token_tenant(&mut definition.spec);

    let old = old.unwrap_or_else(|| new_schedule(context, &definition));
    let schedule = redefine(context, old, &definition);
    store_definition(context, name, &definition, schedule);
    Ok(())
}

pub(super) fn store_definition(
    context: &mut ApplyContext,
    name: &Arc<str>,
    definition: &Definition,
    schedule: Schedule,
) {
    store_spec(context, name, &definition.spec);
    if covers_whole_run(context, name) != definition.whole_run {
        context.state.changes.set(keys::WholeRunOverlap(name.clone()), definition.whole_run.then_some(()));
    }
    store(context, name, schedule);
    emit_event(context, name, ScheduleEvent::Defined);
}

pub(super) fn redefine(context: &ApplyContext, old: Schedule, definition: &Definition) -> Schedule {
    // The schedule takes the requester's grant, of which the user is a part.
    let takes_over =
        definition.spec.grant.is_some() || !replay::submitter::covers_scope_of(context.view(), Some(&old.created_by));
    let keeps_timing = context.state.rules().redefinition_keeps_timing && old.timing == definition.timing;
    let keeps_slot = keeps_timing && definition.paused.is_none_or(|paused| paused == old.paused);

    Schedule {
        created_by: if takes_over { (&*context.principal).into() } else { old.created_by },
        timing: definition.timing.clone(),
        missed: definition.missed,
        overlap: definition.overlap,
        paused: definition.paused.unwrap_or(old.paused),
        defined_at: if keeps_timing { old.defined_at } else { context.wall() },
        next: if keeps_slot { old.next } else { NextSlot::Unplanned },
        version: context.index,
        ..old
    }
}

fn emit_event(context: &mut ApplyContext, name: &Arc<str>, news: ScheduleEvent) {
    let queue = spec_of(context, name).queue.clone();
    context.emit(Effect::Schedule { name: name.clone(), queue, news });
}

pub(super) fn spec_of(context: &ApplyContext, name: &str) -> Arc<Spec> {
    let Some(spec) = context.read(keys::ScheduleSpec(name.into())) else { panic!("a schedule has a spec") };
    spec
}

fn new_schedule(context: &ApplyContext, definition: &Definition) -> Schedule {
    Schedule {
        timing: definition.timing.clone(),
        missed: definition.missed,
        overlap: definition.overlap,
        paused: false,
        created_by: (&*context.principal).into(),
        created_at: context.wall(),
        defined_at: context.wall(),
        version: context.index,
        next: NextSlot::Unplanned,
        last: None,
        last_job: None,
        submitted: 0,
        skipped: 0,
        spans: Vec::new(),
    }
}

/// The same request defines the `planned_limits`.
pub(super) fn check(
    context: &ApplyContext,
    name: &str,
    definition: &Definition,
    planned_limits: &BTreeSet<Arc<str>>,
) -> Result<(), Refusal> {
    limits::check_name("name", name)?;
    match &definition.timing {
        Timing::Cron { expression, time_zone } => {
            limits::check_text("cron", Some(expression), limits::NAME_BYTES_MAX)?;
            limits::check_name("time_zone", time_zone)?;
        }
        Timing::Every { ms } => {
            limits::check_range("every_ms", *ms, limits::SCHEDULE_EVERY_MS_MIN, limits::DELAY_MS_MAX)?;
        }
    }
    check_spec(context, &definition.spec)
        .and_then(|()| limit::check_defined(context.state, &definition.spec, planned_limits))
        .map_err(|refusal| refusal.within("spec"))
}

fn check_spec(context: &ApplyContext, spec: &Spec) -> Result<(), Refusal> {
    spec.check_under(context.state.rules())?;
    if let StartTime::RunAt(_) = spec.when {
        return Err(Constraint::ScheduleWithStartTime.at("run_at_ms"));
    }
    if spec.ops.iter().any(|op| !op.depends.is_empty()) {
        return Err(Constraint::ScheduleWithDependencies.at("depends"));
    }
    if spec.batch_name.is_some() {
        return Err(Constraint::ScheduleWithBatchName.at("as"));
    }
    environment::check(context.state, spec)
}

/// Stores the schedule's spec. Acquires the new environment before releasing the old environment, because they may be
/// the same.
fn store_spec(context: &mut ApplyContext, name: &Arc<str>, spec: &Arc<Spec>) {
    if let Some(digest) = spec.environment {
        context.state.environments.add_use(&mut context.state.changes, digest);
    }
    delete_spec(context, name);
    context.state.changes.put(keys::ScheduleSpec(name.clone()), spec.clone());
}

fn delete_spec(context: &mut ApplyContext, name: &Arc<str>) {
    let key = keys::ScheduleSpec(name.clone());
    if let Some(spec) = context.read(key.clone()) {
        if let Some(digest) = spec.environment {
            context.state.environments.remove_use(&mut context.state.changes, digest);
        }
        context.state.changes.delete(key);
    }
}

fn store(context: &mut ApplyContext, name: &Arc<str>, schedule: Schedule) {
    context.state.changes.put(keys::Schedule(name.clone()), schedule.clone());
    context.state.schedules.put(name.clone(), schedule);
}

/// Removes a schedule. Jobs that the schedule submitted are not affected.
pub(super) fn remove(context: &mut ApplyContext, name: &Arc<str>) -> Result<(), Refusal> {
    context.state.schedules.remove(name).ok_or_else(|| unknown(name))?;
    emit_event(context, name, ScheduleEvent::Removed);
    delete_spec(context, name);
    context.state.changes.delete(keys::Schedule(name.clone()));
    if covers_whole_run(context, name) {
        context.state.changes.delete(keys::WholeRunOverlap(name.clone()));
    }
    if context.state.rules().schedules_account_for_slots && context.read(keys::SkippedSlots(name.clone())).is_some() {
        context.state.changes.delete(keys::SkippedSlots(name.clone()));
    }
    context.discard_runs(name);
    context.state.owners.release_schedule(&mut context.state.changes, name);
    Ok(())
}

/// Pauses or resumes a schedule. Slots that pass during the pause are skipped, because the next slot is calculated from
/// the time of the resume.
fn pause(context: &mut ApplyContext, name: &Arc<str>, paused: bool) -> Result<(), Refusal> {
    let schedule = find_schedule(context, name)?;
    if schedule.paused != paused {
        store(context, name, Schedule { paused, version: context.index, next: NextSlot::Unplanned, ..schedule });
        emit_event(context, name, if paused { ScheduleEvent::Paused } else { ScheduleEvent::Resumed });
    }
    Ok(())
}

pub(super) fn find_schedule(context: &ApplyContext, name: &str) -> Result<Schedule, Refusal> {
    context.state.schedules.all().get(name).cloned().ok_or_else(|| unknown(name))
}

fn unknown(name: &str) -> Refusal {
    Refusal::NoSchedule { name: name.into() }
}

/// Applies the leader's transition from one slot to the next. Does nothing if the schedule is no longer at the starting
/// slot.
fn advance(context: &mut ApplyContext, to: &ScheduleAdvance) -> Result<(), Refusal> {
    let schedule = find_schedule(context, &to.name)?;
    if schedule.paused || (schedule.version, schedule.next) != (to.version, to.from) {
        return Ok(());
    }
    // The leader proposes no run during a drain, but the drain may have overtaken this one.
    let would_run = to.slot.as_ref().is_some_and(|slot| !slot.missed);
    if would_run && context.state.drain.drained && context.state.rules().drains_postpone_runs {
        return Ok(());
    }

    let mut advanced = Schedule { next: to.to, ..schedule };
    if let Some(slot) = &to.slot {
        check_slot(context, &advanced, slot)?;
        if let Some(missed) = &to.missed {
            advanced.skipped += missed.count;
            record_missed(context, &to.name, missed, slot.at);
        }

        let outcome = fire_slot(context, &to.name, &advanced, slot);
        match &outcome {
            SlotOutcome::Missed if to.missed.is_some() => {}
            SlotOutcome::Missed => {
                let explanation = format!("slot {} was missed", slot.text).into();
                let notice = FailureNotice::Slot { schedule: to.name.clone(), at: slot.at, why: explanation };
                notices::record_skipped_slot(context, &to.name, notice);
            }
            SlotOutcome::Refused(refusal) => {
                let schedule = to.name.clone();
                let rules = context.state.rules();
                let notice = if rules.typed_rejections {
                    FailureNotice::RejectedSlot {
                        schedule,
                        at: slot.at,
                        slot: (*slot.text).into(),
                        refusal: refusal.clone(),
                    }
                } else {
                    replay::rejections::rejected_slot(schedule, slot.at, &slot.text, refusal, rules)
                };
                notices::record_skipped_slot(context, &to.name, notice);
            }
            SlotOutcome::Submitted(_) | SlotOutcome::Existed(_) | SlotOutcome::Overlapped(_) => {}
        }

        record_outcome(&mut advanced, &outcome);
        let taken = Taken { slot: slot.at, at: context.wall(), outcome };
        emit_event(context, &to.name, ScheduleEvent::Taken(Box::new(taken.clone())));
        if !matches!(taken.outcome, SlotOutcome::Submitted(_)) {
            record_skipped(context, &to.name, vec![taken.clone()]);
        }
        if context.state.rules().schedule_spans {
            advanced.remember(to.from, slot.at);
        }
        advanced.last = Some(taken);
    }

    store(context, &to.name, advanced);
    Ok(())
}

/// Gives the slots before `due` their outcome, with one notice for all of them.
fn record_missed(context: &mut ApplyContext, name: &Arc<str>, missed: &MissedSlots, due: WallMs) {
    let at = context.wall();
    let slots: Vec<Taken> =
        missed.latest.iter().map(|&slot| Taken { slot, at, outcome: SlotOutcome::Missed }).collect();
    for slot in &slots {
        emit_event(context, name, ScheduleEvent::Taken(Box::new(slot.clone())));
    }
    record_skipped(context, name, slots);

    let notice = FailureNotice::Slot { schedule: name.clone(), at: due, why: missed.notice.clone() };
    notices::record_skipped_slot(context, name, notice);
}

fn record_skipped(context: &mut ApplyContext, name: &Arc<str>, slots: Vec<Taken>) {
    if !context.state.rules().schedules_account_for_slots {
        return;
    }

    let mut skipped = context.read(keys::SkippedSlots(name.clone())).unwrap_or_default();
    skipped.extend(slots);
    skipped.drain(..skipped.len().saturating_sub(limits::RECENT_RUNS));
    context.state.changes.put(keys::SkippedSlots(name.clone()), skipped);
}

/// Rejects a slot that is not due or was already processed, regardless of the leader's clock or calendar. A valid slot
/// can precede the last processed slot if a clock ran ahead and was then corrected.
fn check_slot(context: &ApplyContext, moved: &Schedule, slot: &DueSlot) -> Result<(), Refusal> {
    let is_new = if context.state.rules().schedule_spans {
        moved.span_with(slot.at).is_none()
    } else {
        moved.last.as_ref().is_none_or(|last| last.slot < slot.at)
    };
    let before_next = match moved.next {
        NextSlot::Slot(next) => slot.at < next,
        NextSlot::Never => true,
        NextSlot::Unplanned => false,
    };
    if slot.at <= context.wall() && is_new && before_next { Ok(()) } else { Err(Constraint::SlotNotDue.at("slot")) }
}

fn fire_slot(context: &mut ApplyContext, name: &str, schedule: &Schedule, slot: &DueSlot) -> SlotOutcome {
    if slot.missed {
        return SlotOutcome::Missed;
    }
    if let (Overlap::Skip, Some(job)) = (schedule.overlap, unfinished_run(context, name, schedule)) {
        return SlotOutcome::Overlapped(job);
    }
    match submit(context, name, schedule, Trigger::Due(slot.at), &format!("schedule {name}, slot {}", slot.text)) {
        Ok(Submitted { id, outcome: SubmitOutcome::Created }) => SlotOutcome::Submitted(id),
        Ok(Submitted { id, .. }) => SlotOutcome::Existed(id),
        Err(refusal) => SlotOutcome::Refused(refusal.for_level(context.state.rules())),
    }
}

/// Returns the job of the run that the overlap policy waits for.
fn unfinished_run(context: &ApplyContext, name: &str, schedule: &Schedule) -> Option<JobId> {
    let last_job = schedule.last_job.map(|job| context.follow_continuations(job));
    let unfinished_job = last_job.filter(|job| is_in_progress(context, *job));
    if unfinished_job.is_some() || !covers_whole_run(context, name) {
        return unfinished_job;
    }

    // Every run is read, because the reads count toward the entry's budget, as they do in 0.14.0.
    let mut runs = context.state.recent_run_jobs(context.rows, &name.into(), limits::RECENT_RUNS);
    runs.retain(|job| context.state.blocks_next_run(context.rows, *job));
    runs.pop()
}

pub(super) fn covers_whole_run(context: &ApplyContext, name: &str) -> bool {
    context.state.rules().run_outcomes && context.read(keys::WholeRunOverlap(name.into())).is_some()
}

/// Returns whether a job is still in progress. A failed job is not, because one failure must not stop a schedule. A job
/// that waits for a larger worker is.
fn is_in_progress(context: &ApplyContext, job: JobId) -> bool {
    context.live_job(job).is_some_and(|job| job.status() != Status::Suspended || job.is_unschedulable())
}

/// Submits a job immediately, even if the schedule is paused.
fn run(context: &mut ApplyContext, name: &Arc<str>) -> CommandResponse {
    let schedule = match find_schedule(context, name) {
        Ok(schedule) => schedule,
        Err(refusal) => return CommandResponse::Refused(refusal),
    };
    let explanation = format!("schedule {name}, asked for by {}", context.principal);
    match submit(context, name, &schedule, Trigger::Manual, &explanation) {
        Ok(submitted) => {
            let last_job = Some(submitted.id);
            store(context, name, Schedule { last_job, ..schedule });
            CommandResponse::Submitted(vec![Ok(submitted)])
        }
        Err(refusal) => CommandResponse::Refused(refusal),
    }
}

/// Submits the job for a past slot, regardless of whether that slot has already had a job.
fn backfill(context: &mut ApplyContext, name: &str, slot: &DueSlot) -> Result<Submitted, Refusal> {
    let schedule = find_schedule(context, name)?;
    if slot.at > context.wall() {
        return Err(Constraint::SlotNotDue.at("slot"));
    }
    let explanation = format!("schedule {name}, slot {}, backfilled by {}", slot.text, context.principal);
    submit(context, name, &schedule, Trigger::Backfill(slot.at), &explanation)
}

fn submit(
    context: &mut ApplyContext,
    name: &str,
    schedule: &Schedule,
    trigger: Trigger,
    explanation: &str,
) -> Result<Submitted, Refusal> {
    if let Some(refusal) = context.state.drain.refusal() {
        return Err(refusal);
    }
    let slot = match trigger {
        Trigger::Due(slot) | Trigger::Backfill(slot) => Some(slot),
        Trigger::Manual => None,
    };
    let takes_turns = schedule.overlap == Overlap::Skip || matches!(trigger, Trigger::Backfill(_));

    let mut spec = spec_of(context, name);
    let job = Arc::make_mut(&mut spec);
    job.name.get_or_insert_with(|| name.into());
    job.comment.get_or_insert_with(|| format!("submitted by schedule {name}").into());
    job.submitted_by = Some(schedule.created_by.clone());
    job.slot = slot.filter(|_| context.state.rules().jobs_store_slot);
    job.schedule = context.state.rules().runs_own_batches.then(|| name.into());
    job.reasons.truncate(limits::REASONS_KEPT as usize - 1);
    job.reasons.push(Reason { source: REASON_SOURCE.into(), text: explanation.into(), at: context.wall() });
    if takes_turns && context.state.rules().schedules_account_for_slots {
        add_turn_limit(job, name);
    }
    let submitted = submit::submit_scheduled(context, spec)?;

    // These policies let an existing job run the new slot.
    if context.state.rules().run_outcomes
        && matches!(submitted.outcome, SubmitOutcome::Retried | SubmitOutcome::Replaced)
        && let Some(stored) = context.spec(submitted.id)
    {
        context.record_run(submitted.id, &stored);
    }
    Ok(submitted)
}

/// Lets one of the schedule's jobs run at a time. Otherwise, the scripts of a backfill could occupy every slot while they
/// wait for their own jobs. A dependency on the previous job would stop all later jobs at the first failure.
fn add_turn_limit(job: &mut Spec, schedule: &str) {
    let name = format!("schedule.{schedule}");
    let name = limits::truncate_text(&name, limits::NAME_BYTES_MAX);
    if job.limits.len() < limits::LIMITS_PER_JOB_MAX && job.limits.iter().all(|(other, _)| **other != *name) {
        job.limits.push((name.into(), Some(1)));
    }
}

fn record_outcome(schedule: &mut Schedule, outcome: &SlotOutcome) {
    match outcome {
        SlotOutcome::Submitted(job) => {
            schedule.submitted += 1;
            schedule.last_job = Some(*job);
        }
        SlotOutcome::Existed(_) | SlotOutcome::Overlapped(_) | SlotOutcome::Missed | SlotOutcome::Refused(_) => {
            schedule.skipped += 1;
        }
    }
}
