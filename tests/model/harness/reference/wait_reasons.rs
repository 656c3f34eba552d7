//! Why a live job is not running.

use raftq_core::query::wait_reasons::WaitReason;
use raftq_types::{
    ids::WallMs,
    job::{NotBefore, Status, Suspension},
};

use super::{Model, Worker, job::Job};

impl Model {
    /// Returns the obstacles that prevent a live job from running, other than a missing worker.
    pub fn held_by(&self, job: &Job) -> Vec<WaitReason> {
        if let Some((_, lease)) = job.leased_op() {
            return vec![WaitReason::Worker(lease.worker.clone())];
        }
        match (job.wait.suspension, job.wait.start) {
            (Some(Suspension::Failed), _) => vec![WaitReason::Failed],
            (Some(Suspension::OnHold), _) => vec![WaitReason::Held],
            (Some(Suspension::Unschedulable), _) => vec![WaitReason::Unschedulable],
            (None, Some(NotBefore::Cluster(_))) => vec![WaitReason::Delay],
            (None, Some(NotBefore::Wall(_))) => vec![WaitReason::RunAt],
            (None, None) if job.status() == Status::Blocked => {
                let pending = job.depends[job.current()].iter().filter(|dependency| dependency.outcome.is_none());
                let (groups, jobs): (Vec<_>, Vec<_>) = pending.partition(|dependency| dependency.group.is_some());
                let groups =
                    groups.into_iter().filter_map(|dependency| dependency.group.clone()).map(WaitReason::Group);
                jobs.into_iter().map(|dependency| WaitReason::Job(dependency.on)).chain(groups).collect()
            }
            (None, None) => self.obstacles(job),
        }
    }

    fn obstacles(&self, job: &Job) -> Vec<WaitReason> {
        let excluded = &job.wait.placement.excluded;
        let is_pool = |name: &str| self.workers.get(name).is_some_and(Worker::is_pool);
        let workers = excluded.keys().filter(|name| self.is_excluded(excluded, name, is_pool(name)));
        let mut obstacles: Vec<_> = workers.cloned().map(WaitReason::StartFailed).collect();
        obstacles.extend(
            self.active_reservation(job).and_then(|reserved| reserved.worker.clone()).map(WaitReason::WorkerReserved),
        );

        if self.paused.contains_key("") {
            obstacles.push(WaitReason::AllPaused);
        } else if self.is_paused(&job.spec.queue) {
            obstacles.push(WaitReason::QueuePaused);
        }

        for name in job.limit_groups().into_iter().filter(|name| !self.has_slot(name, job)).cloned() {
            let group = &self.limits[&name];
            obstacles.push(match (group.max, group.blocked_until()) {
                (Some(max), _) if self.holders(&name).count() >= max as usize => WaitReason::Limit { max, name },
                (_, Some(until)) => {
                    let until = WallMs(self.now.wall.0 + until.0.saturating_sub(self.now.cluster.0));
                    WaitReason::RateLimited { name, rate: group.rate, until }
                }
                _ => WaitReason::LimitSlotReserved(name),
            });
        }
        obstacles
    }
}
