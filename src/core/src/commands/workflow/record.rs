//! The `record` and `suspend` calls. A call records all of its steps or none. The first record of a step wins, so a
//! repeated call changes nothing.

use raftq_types::{
    command::BatchItem,
    ids::{ClusterMs, JobId, WallMs},
    job::{Job, LeaseEnd, LeasePhase, Status},
    limits,
    refusal::{Refusal, StateCause},
    workflow::{NewStep, NewSteps, Step, StepAction, StepStatus, StepType},
};

use super::{children, find_step, signal};
use crate::{
    commands::lease::touch,
    context::{ApplyContext, authorized_job::AuthorizedJob},
    rows::{
        Row,
        workflow::{OpenWait, StepId, step_name_key},
    },
};

/// A step that the job does not have yet, or whose stored outcome is void.
pub(super) struct PlannedStep<'a> {
    pub id: StepId,
    /// The step's position in the call.
    pub at: usize,
    pub new: &'a NewStep,
    pub jobs: &'a [BatchItem],
    pub old: Option<Box<Step>>,
}

pub fn record(context: &mut ApplyContext, target: AuthorizedJob, new: &NewSteps) -> Result<(), Refusal> {
    let planned = plan(context, target.id(), new)?;
    if is_ending(&context.state.live[&target.id()]) && planned.iter().any(|planned| !planned.jobs.is_empty()) {
        return Err(Refusal::Canceling);
    }
    store(context, target, &planned)
}

/// Ends the lease without a failure or a loss. No attempt is stored, so that suspensions do not evict failures from the
/// job's history.
pub fn suspend(context: &mut ApplyContext, target: AuthorizedJob, new: &NewSteps) -> Result<(), Refusal> {
    let mut planned = plan(context, target.id(), new)?;
    let is_ending = is_ending(&context.state.live[&target.id()]);
    planned.retain(|planned| !is_ending || planned.new.action.step_type() == StepType::Run);
    store(context, target, &planned)?;
    let has_waits = context.state.waits.of_job(target.id()).next().is_some();
    context.change(target, |job, writer| {
        job.end_lease(LeaseEnd::Suspended, writer.clocks.wall);
        match is_ending {
            true => job.cancel_rest(writer.clocks.wall),
            false => job.update_workflow(|workflow| workflow.is_suspended = has_waits && !workflow.has_news),
        }
    });
    Ok(())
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
        if (old.step_type, old.children) != (new.action.step_type(), new.action.children()) {
            return Err(StateCause::StepChanged { name: (&*new.name).into() }.into());
        }
        if old.status.is_void() {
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

fn store(context: &mut ApplyContext, target: AuthorizedJob, planned: &[PlannedStep]) -> Result<(), Refusal> {
    // Only this can still fail, so it comes before any other change.
    let awaited = children::submit(context, target.id(), planned)?;
    if context.state.live[&target.id()].lease_phase() == Some(LeasePhase::Reserved) {
        touch::start(context, target, None, None);
    }
    if planned.is_empty() {
        return Ok(());
    }
    context.change(target, |job, writer| {
        // Progress resets these counts, so that a long workflow survives occasional errors and crashes.
        let runs = job.current_op_mut().runs_mut();
        (runs.retries_used, runs.lost) = (0, 0);
        let (op, workflow) = (job.current() as u32, job.workflow_mut());
        for planned in planned {
            let mut stored = planned.to_step(op, writer.clocks.wall, writer.clocks.cluster);
            if stored.step_type == StepType::Run {
                stored.order = Some(workflow.next_order(StepType::Run));
            }
            workflow.steps = workflow.steps.max(planned.id.position + 1);
            workflow.bytes += planned.added_bytes();
            writer.changes.put(step_name_key(planned.id.job, op, &stored.name), Row::Count(planned.id.position.into()));
            writer.changes.put(planned.id.key(), Row::Step(Box::new(stored)));
        }
    });
    for (planned, awaited) in planned.iter().zip(awaited) {
        open_wait(context, planned, &awaited);
    }
    Ok(())
}

/// Opens the wait of a stored step. A signal that arrived early, or children that have already ended, end the wait.
fn open_wait(context: &mut ApplyContext, planned: &PlannedStep, awaited: &children::AwaitedChildren) {
    if planned.new.action.step_type() == StepType::Run {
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
}

impl PlannedStep<'_> {
    fn added_bytes(&self) -> u64 {
        let is_counted = self.old.is_some() && self.new.action.step_type() != StepType::Run;
        if is_counted { 0 } else { self.new.bytes() }
    }

    fn to_step(&self, op: u32, wall: WallMs, now: ClusterMs) -> Step {
        let (name, step_type) = (self.new.name.clone(), self.new.action.step_type());
        let step = Step { op, name, step_type, started_at: wall, ..Step::default() };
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
        }
    }
}
