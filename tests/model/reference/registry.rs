//! The worker registry, and the policy that buries a job that no known worker can run.

use std::sync::Arc;

use raftq_core::{query::wait_reasons::WaitReason, rows::StartFailureStreak};
use raftq_types::{
    applied::CommandResponse,
    command::{Free, WorkerChange},
    ids::{ClusterMs, JobId, WallMs},
    job::{Json, Needs, Status},
    refusal::Refusal,
};

use super::{
    Model,
    hold::Hold,
    job::{Job, Lasting},
};

/// One millisecond more than the maximum of one day.
const TTL_MS_MAX_AND_MORE: u64 = 86_400_001;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Worker {
    /// `None` for a member's pool, which stays registered until the member is removed.
    pub expires: Option<ClusterMs>,
    /// `None`: the worker does not report its resources.
    pub has: Option<Free>,
    pub info: Json,
    pub seen_at: WallMs,
    /// The queues whose commands the worker runs, if reported.
    pub queues: Vec<Arc<str>>,
    pub trouble: Option<StartFailureStreak>,
}

impl Worker {
    fn is_pool(&self) -> bool {
        self.expires.is_none()
    }

    /// Whether the worker serves this job, based on the reported queues.
    fn serves(&self, job: &Job) -> bool {
        let kind = &*job.spec.ops[job.current()].kind;
        self.queues.is_empty()
            || (self.queues.contains(&job.spec.queue) && (kind.starts_with("exec") || kind == "sleep"))
    }

    fn offers_as(&self, other: &Self) -> bool {
        (self.is_pool(), &self.has, &self.queues) == (other.is_pool(), &other.has, &other.queues)
    }

    /// A worker that does not report its resources might take any job.
    fn holds(&self, needs: &Needs) -> bool {
        self.has.is_none_or(|has| fits(needs, &has))
    }
}

/// An unspecified resource is unlimited.
pub fn fits(needs: &Needs, free: &Free) -> bool {
    let within = |need: u64, free: Option<u64>| free.is_none_or(|free| need <= free);
    within(needs.cores_milli.into(), free.cores_milli)
        && within(needs.ram_mb, free.ram_mb)
        && within(needs.disk_mb, free.disk_mb)
        && within(needs.time_s, free.time_s)
}

impl Model {
    pub(super) fn worker(&mut self, change: &WorkerChange) -> CommandResponse {
        let seen_at = self.now.wall;
        match change {
            WorkerChange::Put { ttl_ms: 0 | TTL_MS_MAX_AND_MORE.., .. }
            | WorkerChange::Serving { ttl_ms: 0 | TTL_MS_MAX_AND_MORE.., .. } => {
                return CommandResponse::Refused(Refusal::invalid("ttl_ms", ""));
            }
            WorkerChange::Put { id, .. } | WorkerChange::Serving { id, .. }
                if self.workers.get(id).is_some_and(Worker::is_pool) =>
            {
                return CommandResponse::Refused(Refusal::Conflict { message: "".into() });
            }
            WorkerChange::Put { id, ttl_ms, resources, info } => {
                let (expires, info) = (Some(self.now.cluster.after(*ttl_ms)), info.clone());
                self.put(id, Worker { expires, has: *resources, info, seen_at, queues: Vec::new(), trouble: None });
            }
            WorkerChange::Serving { id, ttl_ms, resources, info, queues } => {
                let (expires, info, queues) = (Some(self.now.cluster.after(*ttl_ms)), info.clone(), queues.clone());
                self.put(id, Worker { expires, has: *resources, info, seen_at, queues, trouble: None });
            }
            WorkerChange::Pool { id, resources, info } => {
                let (has, info) = (Some(*resources), info.clone());
                self.put(id, Worker { expires: None, has, info, seen_at, queues: Vec::new(), trouble: None });
            }
            WorkerChange::Register(_) | WorkerChange::Evict { .. } => {
                unreachable!("the model does not cover the level of this request")
            }
            WorkerChange::Remove { id } => {
                let known = self.workers.remove(id);
                known.iter().for_each(|worker| self.note_gone(worker));
                if known.is_none() {
                    return CommandResponse::Refused(Refusal::NoWorker { name: (&**id).into() });
                }
                self.effects.settings = true;
            }
        }
        CommandResponse::Done
    }

    /// A worker that registers again retains its failure history.
    fn put(&mut self, id: &Arc<str>, worker: Worker) {
        let trouble = self.workers.get(id).and_then(|known| known.trouble.clone());
        let before = self.workers.insert(id.clone(), Worker { trouble, ..worker });
        if let Some(before) = before.filter(|before| !before.offers_as(&self.workers[id])) {
            self.note_gone(&before);
        }
    }

    /// A worker's previous resources apply for five more minutes. A member's pool is removed only with the member.
    fn note_gone(&mut self, worker: &Worker) {
        if self.level.rules().workers_declare_queues && !worker.is_pool() {
            self.gone.push((worker.clone(), self.now.cluster.after(300_000)));
        }
    }

    pub(super) fn expire_workers(&mut self) {
        let now = self.now.cluster;
        let (left, gone) = std::mem::take(&mut self.workers)
            .into_iter()
            .partition(|(_, worker)| worker.expires.is_none_or(|expires| expires > now));
        self.workers = left;
        self.effects.settings |= !gone.is_empty();
        gone.values().for_each(|worker| self.note_gone(worker));
    }

    /// Buries jobs that have just become ready, if no known worker can run them. After a change to workers, resource
    /// requests or settings, the next tick checks again.
    pub(super) fn bury_stirred(&mut self) {
        let stirred = std::mem::take(&mut self.stirred);
        for id in stirred {
            self.found_impossible[0] += u32::from(self.bury_if_impossible(id));
        }
        self.stirred.clear();
    }

    /// Returns how many jobs were buried, or were requeued because a worker now has enough resources.
    pub(super) fn bury_impossible(&mut self) -> usize {
        let now = self.now.cluster;
        self.gone.retain(|(_, until)| *until > now);
        let unserved = self.live().filter(|job| job.hold.hold == Hold::Unserved);
        let served: Vec<JobId> = unserved.filter(|job| self.is_served(job)).map(|job| job.id).collect();
        for id in &served {
            self.jobs.get_mut(id).expect("it was found a moment ago").hold = Lasting::exactly(Hold::None);
            self.changed(*id);
            self.settle(*id);
        }
        served.len() + self.bury_more()
    }

    fn is_served(&self, job: &Job) -> bool {
        let needs = self.needs(job);
        self.takers(job, self.is_for_pool(job)).any(|worker| worker.holds(&needs))
    }

    fn bury_more(&mut self) -> usize {
        let live: Vec<JobId> = self.live().map(|job| job.id).collect();
        let found = live.into_iter().filter(|id| self.bury_if_impossible(*id)).count();
        self.found_impossible[1] += found as u32;
        self.stirred.clear();
        found
    }

    fn bury_if_impossible(&mut self, id: JobId) -> bool {
        let job = self.jobs.get(&id).filter(|job| job.status() == Status::Queued);
        let found = self.settings.bury_impossible && job.is_some_and(|job| self.is_impossible(job));
        if found {
            let op = self.jobs[&id].current();
            self.remember_unrun(id, op, "resources_impossible", None);
            self.effects.given_up.insert(id);
            let hold = if self.level.rules().workers_declare_queues { Hold::Unserved } else { Hold::Buried };
            self.jobs.get_mut(&id).expect("it was found a moment ago").hold = Lasting::exactly(hold);
            self.changed(id);
        }
        found
    }

    /// A job is never unschedulable unless a known worker serves the job. A pool is treated as unknown if
    /// its node has never been the leader.
    fn is_impossible(&self, job: &Job) -> bool {
        let has_slots = self.is_for_pool(job) && self.pool.size > 0;
        // A pool without slots can be resized later.
        let with_pool = has_slots || (self.level.rules().workers_declare_queues && self.is_for_pool(job));
        let needs = self.needs(job);
        let pool_is_known = self.workers.values().any(Worker::is_pool);
        let gone = self.gone.iter().map(|(worker, _)| worker).filter(|worker| worker.serves(job));
        self.takers(job, with_pool).next().is_some()
            && (!has_slots || pool_is_known)
            && !self.takers(job, with_pool).chain(gone).any(|worker| worker.holds(&needs))
    }

    pub(super) fn is_for_pool(&self, job: &Job) -> bool {
        let kind = &*job.spec.ops[job.current()].kind;
        matches!(kind, "exec" | "sleep") && self.pool.queues.contains(&job.spec.queue)
    }

    fn takers(&self, job: &Job, with_pool: bool) -> impl Iterator<Item = &Worker> {
        self.workers.values().filter(move |worker| if worker.is_pool() { with_pool } else { worker.serves(job) })
    }

    /// Returns the obstacles that prevent a live job from running, other than a missing worker.
    pub fn held_by(&self, job: &Job) -> Vec<WaitReason> {
        if let Some((_, lease)) = job.held() {
            return vec![WaitReason::Worker(lease.worker.clone())];
        }
        match &job.hold.hold {
            Hold::None => self.obstacles(job),
            Hold::Elsewhere(elsewhere) => {
                let unable = elsewhere.unable.iter().cloned().map(WaitReason::StartFailed);
                unable.chain(self.obstacles(job)).collect()
            }
            Hold::Next(next) => {
                next.worker.clone().map(WaitReason::WorkerReserved).into_iter().chain(self.obstacles(job)).collect()
            }
            Hold::Delayed(_) => vec![WaitReason::Delay],
            Hold::RunAt(_) => vec![WaitReason::RunAt],
            Hold::Blocked => {
                let open = job.depends[job.current()].iter().filter(|latch| latch.outcome.is_none());
                let (groups, jobs): (Vec<_>, Vec<_>) = open.partition(|latch| latch.group.is_some());
                let groups = groups.into_iter().filter_map(|latch| latch.group.clone()).map(WaitReason::Group);
                jobs.into_iter().map(|latch| WaitReason::Job(latch.on)).chain(groups).collect()
            }
            Hold::Buried => vec![WaitReason::Buried],
            Hold::Aside => vec![WaitReason::Held],
            Hold::Unserved => vec![WaitReason::Unschedulable],
        }
    }

    fn obstacles(&self, job: &Job) -> Vec<WaitReason> {
        let mut obstacles = Vec::new();
        if self.paused.contains_key("") {
            obstacles.push(WaitReason::AllPaused);
        } else if self.is_paused(&job.spec.queue) {
            obstacles.push(WaitReason::QueuePaused);
        }
        let mut groups: Vec<Arc<str>> = job.spec.limits.iter().map(|(name, _)| name.clone()).collect();
        groups.sort();
        groups.dedup();
        let full = groups.into_iter().filter(|name| !self.has_room(name, job.id));
        obstacles.extend(full.map(|name| match self.limits[&name] {
            max if self.places_held(&name) >= max as usize => WaitReason::Limit { max, name },
            _ => WaitReason::LimitSlotReserved(name),
        }));
        obstacles
    }
}
