//! The `record` and `suspend` calls. A call records all of its steps or none. The first record of a step wins, so a
//! repeated call changes nothing.

use raftq_types::{
    command::{BatchItem, CancelHow},
    ids::{ClusterMs, JobId, WallMs},
    job::{Job, LeaseEnd, LeasePhase, Status},
    limits,
    refusal::{Refusal, StateCause},
    workflow::{ClosedStep, NewStep, NewSteps, RunReport, Step, StepAction, StepStatus, StepType, Workflow},
};

use super::{children, find_step, run_report, signal};
use crate::{
    commands::lease::touch,
    context::{ApplyContext, authorized_job::AuthorizedJob, writer::JobRowWriter},
    rows::{
        Row,
        workflow::{OpenWait, StepId, step_name_key},
    },
};

/// A step that the job does not have yet, or whose stored state the call replaces.
pub(super) struct PlannedStep<'a> {
    pub id: StepId,
    /// The step's position in the call.
    pub at: usize,
    pub new: &'a NewStep,
    pub jobs: &'a [BatchItem],
    pub old: Option<Box<Step>>,
}

pub fn record(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    new: &NewSteps,
    report: &RunReport,
) -> Result<(), Refusal> {
    let planned = plan(context, target.id(), new)?;
    if is_ending(&context.state.live[&target.id()]) && planned.iter().any(|planned| !planned.jobs.is_empty()) {
        return Err(Refusal::Canceling);
    }
    store(context, target, &planned, report)
}

/// Ends the lease without a failure or a loss. No attempt is stored, so that suspensions do not evict failures from the
/// job's history.
pub fn suspend(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    new: &NewSteps,
    report: &RunReport,
) -> Result<(), Refusal> {
    let mut planned = plan(context, target.id(), new)?;
    let job = &context.state.live[&target.id()];
    let is_ending = is_ending(job);
    let has_missed_changes = has_missed_changes(job, report);
    let outcomes_before = job.workflow().map_or(0, |workflow| workflow.outcomes);
    planned.retain(|planned| !is_ending || !planned.new.action.opens_wait());
    store(context, target, &planned, report)?;
    let has_waits = context.state.waits.of_job(target.id()).next().is_some();
    context.change(target, |job, writer| {
        job.end_lease(LeaseEnd::Suspended, writer.clocks.wall);
        job.update_step_state(|state| state.running.clear());
        if is_ending {
            return job.cancel_or_compensate(writer.clocks.wall);
        }
        let has_news = job.workflow().is_some_and(|workflow| match job.has_outcome_worker() {
            true => has_missed_changes || workflow.outcomes != outcomes_before,
            false => workflow.has_news,
        });
        let resumes = has_news || report.resumes || job.final_run().is_some();
        job.update_workflow(|workflow| workflow.is_suspended = has_waits && !resumes);
    });
    Ok(())
}

/// Returns whether the history has changed since the version that the worker knows.
fn has_missed_changes(job: &Job, report: &RunReport) -> bool {
    match report.known_change {
        Some(known) => known != job.step_state().map_or(0, |state| state.changes),
        None => job.workflow().is_some_and(Workflow::has_steps),
    }
}

/// Returns whether the job is canceled as soon as its lease ends.
fn is_ending(job: &Job) -> bool {
    job.status() == Status::Canceling || job.lease().is_some_and(|lease| lease.cancel_after)
}

/// Selects the steps that must be stored, and checks the job's limits.
fn plan<'a>(context: &ApplyContext, job: JobId, new: &'a NewSteps) -> Result<Vec<PlannedStep<'a>>, Refusal> {
    let workflow = context.state.live[&job].workflow().cloned().unwrap_or_default();
    let (mut planned, mut count, mut rest) = (Vec::new(), workflow.steps, &*new.jobs);
    for (at, new) in new.steps.iter().enumerate() {
        let jobs;
        (jobs, rest) = rest.split_at(new.action.children() as usize);
        let Some(id) = find_step(context, job, &new.name) else {
            planned.push(PlannedStep { id: StepId { job, position: count }, at, new, jobs, old: None });
            count += 1;
            continue;
        };
        let old = context.read_step(id);
        if !is_compatible(&old, &new.action) {
            return Err(StateCause::StepChanged { name: (&*new.name).into() }.into());
        }
        if replaces(&old, &new.action) {
            planned.push(PlannedStep { id, at, new, jobs, old: Some(old) });
        }
    }
    if count > limits::STEPS_MAX {
        return Err(StateCause::TooManySteps { max: limits::STEPS_MAX.into() }.into());
    }
    match workflow.has_room_for(planned.iter().map(PlannedStep::added_bytes).sum()) {
        true => Ok(planned),
        false => Err(StateCause::WorkflowTooLarge { max: limits::WORKFLOW_BYTES_MAX }.into()),
    }
}

fn is_compatible(old: &Step, new: &StepAction) -> bool {
    // An earlier step that runs again can lead to different later steps.
    let is_forgotten = old.is_discarded && old.status.is_void();
    let has_same_children = matches!(new, StepAction::Close(_)) || old.children == new.children();
    is_forgotten || (old.step_type == new.step_type() && has_same_children)
}

/// A failure closes an open wait. An abandonment also overrides an outcome, which the handler has not received.
fn replaces(old: &Step, new: &StepAction) -> bool {
    match old.status {
        StepStatus::Waiting => !new.opens_wait(),
        StepStatus::Abandoned => false,
        status => status.is_void() || new.is_abandonment(),
    }
}

fn store(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    planned: &[PlannedStep],
    report: &RunReport,
) -> Result<(), Refusal> {
    // Only this can still fail, so it comes before any other change.
    let awaited = children::submit(context, target.id(), planned)?;
    let job = &context.state.live[&target.id()];
    let has_report = job.lease().is_some_and(|lease| lease.holder.step_outcomes)
        || *report != RunReport::default()
        || planned.iter().any(PlannedStep::needs_outcome_worker);
    // The loss of a prefetched job is not counted, which would defeat the limit of an announced step.
    let phase = job.lease_phase();
    if phase == Some(LeasePhase::Reserved) || (has_report && phase == Some(LeasePhase::Prefetched)) {
        touch::start(context, target, None, None);
    }
    if planned.is_empty() && !has_report {
        return Ok(());
    }
    let running = has_report.then(|| run_report::running_steps(context, target.id(), report, planned));
    close_waits(context, planned);
    context.change(target, |job, writer| {
        job.workflow_mut();
        match running {
            Some(running) => run_report::apply(job, report, planned, running),
            // Progress resets these counts, so that a long workflow survives occasional errors and crashes.
            None => job.reset_failure_counts(),
        }
        for planned in planned {
            planned.write(job, writer);
        }
    });
    signal::give_back(context, target.id(), planned.iter().filter_map(|planned| planned.old.as_deref()));
    for (planned, awaited) in planned.iter().zip(awaited) {
        open_wait(context, planned, &awaited);
    }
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

/// Opens the wait of a stored step. A signal that arrived early, children that have already ended, or a deadline that
/// has passed end the wait.
fn open_wait(context: &mut ApplyContext, planned: &PlannedStep, awaited: &children::AwaitedChildren) {
    if !planned.new.action.opens_wait() {
        return;
    }
    let Step { name, step_type, deadline, signal, .. } = *context.read_step(planned.id);
    let (pending, failed) = (awaited.pending.len() as u32, awaited.failed);
    let wait = OpenWait { name, step_type, deadline, signal: signal.clone(), pending, failed };
    context.state.waits.put(&mut context.state.changes, planned.id, wait);
    if let Some(signal) = signal {
        signal::deliver_stored(context, planned.id, &signal);
    } else if step_type == StepType::Children {
        children::begin_waiting(context, planned.id, awaited);
    }
    // A worker that follows its waits would otherwise need a tick and another read to learn this outcome.
    let is_due = deadline.is_some_and(|deadline| deadline <= context.now());
    if is_due
        && context.state.waits.get(planned.id).is_some()
        && context.state.live[&planned.id.job].has_outcome_worker()
    {
        context.end_wait(planned.id, super::expired_status(step_type), None);
    }
}

impl PlannedStep<'_> {
    /// Returns whether a worker that does not support step outcomes would misread the step.
    pub fn needs_outcome_worker(&self) -> bool {
        let action = &self.new.action;
        action.is_abandonment() || (action.is_failure() && action.step_type() != StepType::Run)
    }

    fn added_bytes(&self) -> u64 {
        let is_counted = self.old.as_ref().is_some_and(|old| !old.is_discarded);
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
        let workflow = job.workflow_mut();
        workflow.steps = workflow.steps.max(self.id.position + 1);
        workflow.bytes += self.added_bytes();
        writer.changes.put(step_name_key(self.id.job, op, &step.name), Row::Count(self.id.position.into()));
        writer.put_step(job, self.id, Box::new(step));
    }

    fn to_step(&self, op: u32, wall: WallMs, now: ClusterMs) -> Step {
        let (name, step_type) = (self.new.name.clone(), self.new.action.step_type());
        let change = self.old.as_ref().map_or(0, |old| old.change);
        let step = Step { op, name, step_type, started_at: wall, change, ..Step::default() };
        // A wait that was only interrupted by the end of its job keeps its deadline.
        let interrupted = self.old.as_ref().filter(|old| old.status == StepStatus::Canceled);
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
