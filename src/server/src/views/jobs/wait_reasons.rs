//! Converts the core's wait reasons to the API's.

use raftq_api::{StepType, WaitCause, WaitReasonView};
use raftq_core::{State, query::wait_reasons::WaitReason, rows::workflow::OpenWait};
use raftq_types::job::Job;

/// Returns each reason why a live job is not running.
pub fn describe(state: &State, job: &Job) -> Vec<WaitReasonView> {
    let describe = |reason: WaitReason| {
        let mut view = WaitReasonView::from(to_cause(state, job, reason));
        if view.cause == WaitCause::NoWorker
            && let Some(function) = raftq_api::function_name(&job.current_op().kind)
        {
            view.message = format!("no known worker serves {function} in queue {}", job.shape.queue);
        }
        view
    };

    let is_postponed = state.faults().is_job_suspended(job.id);
    let postponed = is_postponed.then(|| WaitCause::InternalError.into());
    state.wait_reasons(job.id).into_iter().map(describe).chain(postponed).collect()
}

fn to_cause(state: &State, job: &Job, reason: WaitReason) -> WaitCause {
    let until = || state.ready_at(job.id).map(|at| at.0);
    match reason {
        WaitReason::Worker(worker) => WaitCause::Worker { worker: worker.into() },
        WaitReason::Delay => WaitCause::Delay { until: until() },
        WaitReason::RunAt => WaitCause::StartTime { until: until() },
        WaitReason::Job(id) => WaitCause::Dependency { job: id.0 },
        WaitReason::Group(name) => WaitCause::Group { group: name.to_string() },
        WaitReason::Failed => WaitCause::Failed,
        WaitReason::Held => WaitCause::OnHold,
        WaitReason::Unschedulable => WaitCause::Unschedulable,
        WaitReason::StartFailed(worker) => WaitCause::ExcludedWorker { worker: worker.into() },
        WaitReason::QueuePaused => WaitCause::QueuePaused,
        WaitReason::AllPaused => WaitCause::AllPaused,
        WaitReason::Limit { name, max } => WaitCause::LimitFull { limit: name.to_string(), max },
        WaitReason::RateLimited { name, rate, until } => {
            WaitCause::RateLimited { limit: name.to_string(), rate: rate.map(|rate| rate.to_string()), until: until.0 }
        }
        WaitReason::LimitSlotReserved(name) => WaitCause::LimitReserved { limit: name.to_string() },
        WaitReason::WorkerReserved(worker) => WaitCause::WorkerReserved { worker: worker.into() },
        WaitReason::WorkerPaused => WaitCause::WorkerPaused,
        WaitReason::PoolInactive => WaitCause::PoolInactive,
        WaitReason::NoWorker => WaitCause::NoWorker,
        WaitReason::NoFittingWorker => WaitCause::NoFittingWorker,
        WaitReason::Step(wait) => step_cause(state, wait),
    }
}

fn step_cause(state: &State, wait: OpenWait) -> WaitCause {
    let step = wait.name.to_string();
    let until = wait.deadline.map(|at| state.to_wall_time(at).0);
    match (wait.signal, wait.step_type) {
        (Some(signal), _) => WaitCause::Signal { step, signal: signal.to_string(), until },
        (None, StepType::Children) => WaitCause::Children { step, pending: wait.pending },
        (None, _) => WaitCause::Sleep { step, until },
    }
}
