//! The short texts with which golden scripts print why a job waits.

use std::fmt;

use crate::query::wait_reasons::WaitReason;

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WaitReason::Worker(worker) => write!(f, "held by worker {worker}"),
            WaitReason::Delay => f.write_str("its delay or back-off is not over"),
            WaitReason::RunAt => f.write_str("its time has not come"),
            WaitReason::Job(id) => write!(f, "waits for job {id}"),
            WaitReason::Group(name) => write!(f, "waits for earlier jobs of group {name}"),
            WaitReason::Failed => f.write_str("buried; kick it to run it again"),
            WaitReason::Held => f.write_str("put aside until it is kicked by its id"),
            WaitReason::Unschedulable => f.write_str("buried until a worker has what it needs"),
            WaitReason::StartFailed(worker) => write!(f, "{worker} could not start it, so it waits for another worker"),
            WaitReason::QueuePaused => f.write_str("its queue is paused"),
            WaitReason::AllPaused => f.write_str("all queues are paused"),
            WaitReason::Limit { name, max } => write!(f, "limit group {name} is full ({max})"),
            WaitReason::LimitSlotReserved(name) => {
                write!(f, "the next place in limit group {name} is kept for a job that has waited longer")
            }
            WaitReason::WorkerReserved(worker) => {
                write!(f, "{worker} takes no other job until it has room for this one")
            }
            WaitReason::RateLimited { name, .. } => write!(f, "limit group {name} is rate limited"),
            WaitReason::WorkerPaused => f.write_str("the workers that could run it are paused"),
            WaitReason::PoolInactive => f.write_str("the pool is inactive or of size 0"),
            WaitReason::NoWorker => {
                f.write_str("the pool takes no jobs of its queue and kind, and no worker is known that may")
            }
            WaitReason::NoFittingWorker => f.write_str("no known worker has what it needs"),
            WaitReason::Step(wait) => write!(f, "waits in step {}", wait.name),
        }
    }
}
