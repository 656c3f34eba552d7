//! The `record` call, which stores all of its steps or none. The first record of a step wins, so a repeated call
//! changes nothing.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    command::{BatchItem, CancelHow},
    ids::{ClusterMs, JobId, WallMs},
    job::{Job, LeasePhase, Status},
    limits,
    refusal::{Refusal, StateCause},
    workflow::{
        ClosedStep, HistoryReport, NewStep, NewSteps, Receipt, RunReport, Step, StepAction, StepRejection, StepStatus,
        StepType, StepUndo, WaitRole, is_change_marker, undone_name,
    },
};

use super::{children, divergence, find_step, mailbox, receipt, run_report, undo};
use crate::{
    commands::lease::touch,
    context::{ApplyContext, authorized_job::AuthorizedJob, writer::JobRowWriter},
    migrate::rows::signal_queues,
    rows::workflow::{OpenWait, StepId, step_name_key},
};

/// A step that the job does not have yet, or whose stored state the call replaces.
pub(super) struct PlannedStep<'a> {
    pub id: StepId,
    /// The step's position in the call.
    pub at: usize,
    pub new: &'a NewStep,
    pub jobs: &'a [BatchItem],
    pub old: Option<Box<Step>>,
    role: WaitRole,
    digest: Option<&'a str>,
}

/// The contents of a `record` or `suspend` call.
#[derive(Clone, Copy)]
pub struct StepCall<'a> {
    pub new: &'a NewSteps,
    pub report: &'a RunReport,
    pub receipt: Option<&'a Receipt>,
    pub history: &'a HistoryReport,
}

pub fn record(context: &mut ApplyContext, target: AuthorizedJob, call: StepCall) -> Result<(), Refusal> {
    apply_receipt(context, target, call);

    let planned = plan(context, target, call)?;
    if is_ending(&context.state.live[&target.id()]) && planned.iter().any(|planned| !planned.jobs.is_empty()) {
        return Err(Refusal::Canceling);
    }
    store(context, target, &planned, call)
}

/// Call this before [`plan`], which must see the waits that the receipt withdraws as void.
pub(super) fn apply_receipt(context: &mut ApplyContext, target: AuthorizedJob, call: StepCall) {
    divergence::clear(context, target);
    receipt::acknowledge(context, target, call.receipt);
    if let Some(receipt) = call.receipt {
        receipt::note_run(context, target, call.new, receipt);
        receipt::withdraw_replaced_waits(context, target.id(), call.new, receipt);
        receipt::withdraw_optional_waits(context, target.id(), call.new);
    }
}

/// Returns whether the job is canceled as soon as its lease ends.
pub(super) fn is_ending(job: &Job) -> bool {
    job.status() == Status::Canceling || job.lease().is_some_and(|lease| lease.cancel_after)
}

/// Selects the steps that must be stored, and checks the job's limits.
pub(super) fn plan<'a>(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    StepCall { new, receipt, history, .. }: StepCall<'a>,
) -> Result<Vec<PlannedStep<'a>>, Refusal> {
    let job = target.id();
    let compensations: BTreeSet<_> = receipt.into_iter().flat_map(|receipt| &receipt.compensations).collect();
    let mut step_count = context.state.live[&job].workflow().map_or(0, |workflow| workflow.steps);
    let mut planned = Vec::new();
    let mut remaining_jobs = &*new.jobs;

    for (at, new) in new.steps.iter().enumerate() {
        let jobs;
        (jobs, remaining_jobs) = remaining_jobs.split_at(new.action.children() as usize);
        let role = if compensations.contains(&new.name) { WaitRole::Compensation } else { WaitRole::Ordinary };
        let digest = history.digests.get(&new.name).map(|digest| &**digest);
        let Some(id) = find_step(context, job, &new.name) else {
            let id = StepId { job, position: step_count };
            planned.push(PlannedStep { id, at, new, jobs, old: None, role, digest });
            step_count += 1;
            continue;
        };

        let old = context.read_step(id);
        if !is_compatible(context, job, &old, &new.action, digest) {
            return Err(StateCause::StepChanged { name: (&*new.name).into() }.into());
        }
        if replaces(&old, &new.action) {
            planned.push(PlannedStep { id, at, new, jobs, old: Some(old), role, digest });
        }
    }

    // Undos must run however full the history is, and there is at most one for each step.
    if context.state.live[&job].is_undoing() && planned.iter().all(|planned| undone_name(&planned.new.name).is_some()) {
        return Ok(planned);
    }
    let in_call: BTreeSet<_> = new.steps.iter().map(|step| &step.name).collect();
    let starting =
        history.undos.iter().filter(|name| !in_call.contains(name) && find_step(context, job, name).is_none());
    step_count += starting.count() as u32;

    if needs_reserve(context, &context.state.live[&job], step_count, &planned) {
        context.change_silently(target, |job, _| job.step_state_mut().has_reserve = true);
    }
    check_limits(&context.state.live[&job], step_count, &planned)
        .inspect_err(|_| note_rejection(context, target, StepRejection::HistoryFull))?;
    Ok(planned)
}

/// Returns whether the history fills up while the job is already cleaning up, so that no final run should intervene.
fn needs_reserve(context: &ApplyContext, job: &Job, steps: u32, planned: &[PlannedStep]) -> bool {
    let is_cleaning_up = job.final_run().is_some()
        || job.is_compensating()
        || job.run_facts().has_compensated
        || planned.iter().any(|planned| planned.role == WaitRole::Compensation);
    context.state.rules().reliable_compensation && is_cleaning_up && check_limits(job, steps, planned).is_err()
}

fn check_limits(job: &Job, steps: u32, planned: &[PlannedStep]) -> Result<(), Refusal> {
    if steps > job.step_limit() {
        return Err(StateCause::TooManySteps { max: limits::STEPS_MAX.into() }.into());
    }
    if !job.history_has_room_for(planned.iter().map(PlannedStep::added_bytes).sum()) {
        return Err(StateCause::WorkflowTooLarge { max: limits::WORKFLOW_BYTES_MAX }.into());
    }
    Ok(())
}

/// The worker fails the job after a rejection, without asking the handler. This earns the handler a final run.
fn note_rejection(context: &mut ApplyContext, target: AuthorizedJob, rejection: StepRejection) {
    if context.state.rules().reliable_compensation {
        context.change_silently(target, |job, _| job.update_step_state(|state| state.run.rejection = Some(rejection)));
    }
}

fn is_compatible(context: &ApplyContext, job: JobId, old: &Step, new: &StepAction, digest: Option<&str>) -> bool {
    // An earlier step that runs again can lead to different later steps, and so can new code.
    let is_accepted = old.is_accepted(&context.state.live[&job]);
    let is_forgotten =
        old.status.is_void() && (old.is_discarded || (is_accepted && old.step_type != StepType::Children));

    // A retried step keeps the children that have succeeded, whose results would go to other inputs.
    let has_same_inputs = is_accepted || old.digest.as_deref().zip(digest).is_none_or(|(old, new)| old == new);
    let has_same_children = matches!(new, StepAction::Close(_)) || (old.children == new.children() && has_same_inputs);
    is_forgotten || old.status == StepStatus::Started || (old.step_type == new.step_type() && has_same_children)
}

/// A failure closes an open wait. An abandonment also overrides an outcome, which the handler has not received.
fn replaces(old: &Step, new: &StepAction) -> bool {
    match old.status {
        StepStatus::Waiting => !new.opens_wait(),
        StepStatus::Abandoned => false,
        status => status.is_void() || new.is_abandonment(),
    }
}

pub(super) fn store(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    planned: &[PlannedStep],
    StepCall { report, history, .. }: StepCall,
) -> Result<(), Refusal> {
    // Only this can still fail, so it comes before any other change.
    let awaited = children::submit(context, target.id(), planned)
        .inspect_err(|_| note_rejection(context, target, StepRejection::Child))?;

    let job = &context.state.live[&target.id()];
    let has_report = job.lease().is_some_and(|lease| lease.holder.step_outcomes)
        || *report != RunReport::default()
        || !history.undos.is_empty()
        || planned.iter().any(PlannedStep::needs_outcome_worker);
    // The loss of a prefetched job is not counted, which would defeat the limit of an announced step.
    let phase = job.lease_phase();
    if phase == Some(LeasePhase::Reserved) || (has_report && phase == Some(LeasePhase::Prefetched)) {
        touch::start(context, target, None, None);
    }
    if planned.is_empty() && !has_report && !context.state.live[&target.id()].holds_signals() {
        return Ok(());
    }

    let running = has_report.then(|| run_report::running_steps(context, target.id(), report, planned));
    close_waits(context, planned);
    context.change(target, |job, writer| {
        job.workflow_mut();
        match running {
            Some(running) => run_report::apply(job, writer.rules, report, planned, running),
            // Progress resets these counts, so that a long workflow survives occasional errors and crashes.
            None => job.reset_failure_counts(),
        }
        for planned in planned {
            planned.write(job, writer);
        }
    });
    undo::declare(context, target, &history.undos);
    undo::complete(context, target, planned);

    // Signals return before the new waits open, so that those waits get the oldest.
    let replaced: Vec<_> = planned.iter().filter_map(|planned| Some((planned.id, planned.old.as_deref()?))).collect();
    signal_queues::give_back(context, target.id(), replaced.iter().map(|(_, step)| *step));
    let mut signals = mailbox::take_back(context, replaced);
    signals.extend(mailbox::wake::release_signals(context, target.id()));
    open_waits(context, target.id(), planned, &awaited, signals);
    Ok(())
}

/// Closes the open waits that the call fails or abandons. An abandoned child is stopped like the code of any other
/// abandoned step.
fn close_waits(context: &mut ApplyContext, planned: &[PlannedStep]) {
    for planned in planned {
        if planned.old.as_ref().is_some_and(|old| old.status == StepStatus::Waiting) {
            let how = if planned.new.action.is_abandonment() { CancelHow::Kill } else { CancelHow::AfterOp };
            context.close_wait(planned.id, how);
        }
    }
}

/// Opens the waits of stored steps. A signal that arrived early, children that have already ended, or a deadline that
/// has passed end a wait at once.
fn open_waits(
    context: &mut ApplyContext,
    job: JobId,
    planned: &[PlannedStep],
    awaited: &[children::AwaitedChildren],
    mut signals: Vec<Arc<str>>,
) {
    let waits = planned.iter().zip(awaited).filter(|(planned, _)| planned.new.action.opens_wait());
    if !context.state.rules().receipts {
        for (planned, awaited) in waits {
            if let Some(signal) = open_wait(context, planned, awaited) {
                signal_queues::deliver_stored(context, planned.id, &signal);
            }
            expire_if_due(context, planned.id);
        }
        return;
    }

    // All waits open before any takes a signal, so that their order in the call does not decide a race.
    for (planned, awaited) in waits.clone() {
        signals.extend(open_wait(context, planned, awaited));
    }
    mailbox::deliver(context, job, signals);
    waits.for_each(|(planned, _)| expire_if_due(context, planned.id));
}

/// Returns the signal that the step waits for, if any.
fn open_wait(
    context: &mut ApplyContext,
    planned: &PlannedStep,
    awaited: &children::AwaitedChildren,
) -> Option<Arc<str>> {
    let PlannedStep { id, role, .. } = *planned;
    let Step { name, step_type, deadline, signal, .. } = *context.read_step(id);
    let pending = awaited.pending.len() as u32;
    let wait = OpenWait { name, step_type, deadline, signal: signal.clone(), pending, failed: awaited.failed, role };
    context.state.waits.put(&mut context.state.changes, id, wait);

    if step_type == StepType::Children {
        children::begin_waiting(context, id, awaited);
    }
    signal
}

/// A worker that follows its waits would otherwise need a tick and another read to learn this outcome.
fn expire_if_due(context: &mut ApplyContext, id: StepId) {
    let Some(wait) = context.state.waits.get(id) else { return };
    let is_due = wait.deadline.is_some_and(|deadline| deadline <= context.now());
    if is_due && context.state.live[&id.job].has_outcome_worker() {
        context.end_wait(id, super::expired_status(wait.step_type), None);
    }
}

impl PlannedStep<'_> {
    /// Returns whether a worker that does not support step outcomes would misread the step.
    pub fn needs_outcome_worker(&self) -> bool {
        let action = &self.new.action;
        action.is_abandonment() || (action.is_failure() && action.step_type() != StepType::Run)
    }

    fn added_bytes(&self) -> u64 {
        let is_counted = self.old.as_ref().is_some_and(|old| !old.is_discarded && old.status != StepStatus::Started);
        match &self.new.action {
            StepAction::Close(closed) if is_counted => closed.bytes(),
            action if is_counted && action.opens_wait() => 0,
            _ => self.new.bytes(),
        }
    }

    fn write(&self, job: &mut Job, writer: &mut JobRowWriter) {
        let op = job.current() as u32;
        let mut step = self.to_step(op, writer.clocks.wall, writer.clocks.cluster);
        if !self.new.action.opens_wait() {
            step.order = Some(job.next_order(step.step_type));
        }
        if step.step_type != StepType::Run {
            job.restart_time_limit(writer.clocks.cluster);
        }

        if writer.rules.workflows_keep_history {
            self.bind_replays(job, &mut step);
        }

        let added_bytes = if job.is_undoing() { 0 } else { self.added_bytes() };
        let workflow = job.workflow_mut();
        workflow.steps = workflow.steps.max(self.id.position + 1);
        workflow.bytes += added_bytes;
        writer.changes.put(step_name_key(self.id.job, op, &step.name), self.id.position.into());
        writer.put_step(job, self.id, Box::new(step));
    }

    /// Adds what later replays must match, and keeps the undo that the step has declared.
    fn bind_replays(&self, job: &mut Job, step: &mut Step) {
        let old = self.old.as_deref();
        step.required_in = Some(job.acceptances());
        step.digest = self.digest.map(Into::into).or_else(|| old.filter(|old| !old.is_discarded)?.digest.clone());
        step.undo = match old.map(|old| old.undo) {
            Some(declared @ (StepUndo::Pending | StepUndo::Done)) => declared,
            _ if job.has_undo_worker() => StepUndo::Absent,
            _ => StepUndo::Unknown,
        };

        if is_change_marker(&step.name) {
            let first = &mut job.step_state_mut().replay.first_change;
            *first = Some(first.unwrap_or(u32::MAX).min(self.id.position));
        }
    }

    fn to_step(&self, op: u32, wall: WallMs, now: ClusterMs) -> Step {
        let name = self.new.name.clone();
        let step_type = self.new.action.step_type();
        let change = self.old.as_ref().map_or(0, |old| old.change);
        let step = Step { op, name, step_type, started_at: wall, change, ..Step::default() };

        let is_retyped = |old: &Step| old.step_type != step_type && !old.is_discarded;
        // A wait that was only interrupted by the end of its job keeps its deadline.
        let interrupted = self.old.as_ref().filter(|old| old.status == StepStatus::Canceled && !is_retyped(old));
        let deadline = |ms: Option<u64>| interrupted.map_or(ms.map(|ms| now.after(ms)), |old| old.deadline);

        match &self.new.action {
            StepAction::Run { outcome, wall_ms } => Step {
                status: if outcome.is_ok() { StepStatus::Success } else { StepStatus::Error },
                started_at: WallMs(wall.0.saturating_sub(*wall_ms)),
                ended_at: Some(wall),
                result: outcome.clone().ok().flatten(),
                error: outcome.as_ref().err().cloned(),
                ..step
            },
            StepAction::Children { count } => Step { children: *count, ..step },
            StepAction::Sleep { ms } => Step { deadline: deadline(Some(*ms)), ..step },
            StepAction::Signal { name, timeout_ms } => {
                Step { signal: Some(name.clone()), deadline: deadline(*timeout_ms), ..step }
            }
            StepAction::Close(closed) => self.to_closed_step(step, closed, wall),
        }
    }

    fn to_closed_step(&self, step: Step, closed: &ClosedStep, wall: WallMs) -> Step {
        let step = Step {
            status: if closed.error.is_some() { StepStatus::Error } else { StepStatus::Abandoned },
            started_at: WallMs(wall.0.saturating_sub(closed.wall_ms)),
            ended_at: Some(wall),
            error: closed.error.clone(),
            cause: closed.cause.clone(),
            children: closed.children,
            ..step
        };

        match self.old.as_deref() {
            None => step,
            Some(old) if old.is_discarded => Step { is_discarded: true, ..step },
            Some(old) if old.status == StepStatus::Reopened => Step { children: old.children, ..step },
            Some(old) => {
                Step { started_at: old.started_at, signal: old.signal.clone(), children: old.children, ..step }
            }
        }
    }
}
