//! Checks P12: from any state that a log produces, an operator and a worker can finish every job.

use raftq_types::{
    command::{
        CancelHow, Claim, ClaimTarget, Command, CommandRequest, EntryClocks, FinishReport, LeaseAction, LeaseItem,
        LimitChange, PolicyChange, QueueEntry,
    },
    ids::{ClusterMs, JobId, WallMs},
    job::Status,
    resources::{Supplies, Supply},
};

use super::Pair;

/// Far above the number of ops of a job times its retries.
const ROUNDS_MAX: usize = 200;
/// Jobs that are still delayed after this many rounds are requeued.
const ROUNDS_OF_DELAYS: usize = 20;

impl Pair {
    /// Removes every pause and limit, and works until no live job is left.
    pub fn finish_all_jobs(&mut self) -> Result<(), String> {
        for round in 0..ROUNDS_MAX {
            if self.model.live().next().is_none() {
                return Ok(());
            }

            // A deferred or retried job can recreate a limit group.
            self.apply(&self.entry(self.opening()))?;
            self.apply(&self.entry(vec![Command::Tick { hold_wall: false }]))?;
            let mut ids = self.ids(Status::Suspended);
            if round >= ROUNDS_OF_DELAYS {
                ids.extend(self.ids(Status::Delayed));
            }

            // A failed job that was superseded cannot be retried, and a deadline can be too short for any retry.
            let is_stale = |id: &JobId| {
                let job = &self.model.jobs[id];
                job.has_failed() && (job.superseded_by.is_some() || !job.spec.policy.start_deadlines_ms.is_empty())
            };
            let (hopeless, ids) = ids.into_iter().partition(|id| self.model.would_end_again(*id) || is_stale(id));
            let cancel = Command::Cancel { ids: hopeless, how: CancelHow::Waiting, reason: None };
            self.apply(&self.entry(vec![cancel, Command::Requeue { ids }, Command::Claim(claim_everything())]))?;
            self.apply(&self.entry(vec![self.finish_all()]))?;
        }

        let remaining: Vec<_> = self.model.live().map(|job| (job.id, job.status())).collect();
        Err(format!("P12: these jobs never end: {remaining:?}"))
    }

    fn opening(&self) -> Vec<Command> {
        let unpause = self.model.paused.keys().map(|queue| {
            let queue = (!queue.is_empty()).then(|| queue.clone());
            Command::Pause { queue, paused: false }
        });
        let change = LimitChange { max: Some(Some(u32::MAX)), rate: Some(None), delay_ms: Some(0) };
        let unlimit = self.model.limits.keys().map(|name| Command::EditLimit { name: name.clone(), change });
        let kill = Command::Cancel { ids: self.ids(Status::Canceling), how: CancelHow::Kill, reason: None };
        let policy = PolicyChange { hold_impossible: Some(false), ..PolicyChange::default() };
        unpause.chain(unlimit).chain([kill, Command::Policy(policy)]).collect()
    }

    fn finish_all(&self) -> Command {
        let item = |(job, lease)| LeaseItem {
            job,
            lease,
            action: LeaseAction::Success {
                result: None,
                jobs: Vec::new(),
                atomic_children: false,
                report: Box::<FinishReport>::default(),
            },
        };
        let leased = self.model.jobs.values().filter_map(|job| job.leased_op().map(|(_, lease)| (job.id, lease.id)));
        Command::Leases { items: leased.map(item).collect(), claim: None }
    }

    fn ids(&self, status: Status) -> Vec<JobId> {
        self.model.jobs.values().filter(|job| job.status() == status).map(|job| job.id).collect()
    }

    /// Builds an entry that is timestamped one day later.
    fn entry(&self, commands: Vec<Command>) -> QueueEntry {
        const DAY: u64 = 86_400_000;
        let now = self.model.now;
        let clocks = EntryClocks { cluster: ClusterMs(now.cluster.0 + DAY), wall: WallMs(now.wall.0 + 400 * DAY) };
        let request = |command| CommandRequest { principal: "operator".into(), key: None, command };
        QueueEntry {
            clocks,
            leader_term: self.model.leader_term,
            requests: commands.into_iter().map(request).collect(),
        }
    }
}

/// Returns a claim of a worker that has every resource.
pub fn claim_everything() -> Claim {
    let queues = ClaimTarget::Queues(["default", "slow", "q.$3"].map(Into::into).to_vec());
    let named_resources = Supplies(["gpu", "io", "avx512"].map(|name| (name.into(), Supply::Label)).into());
    Claim { max: 1_000, start: true, named_resources, ..Claim::of("last", queues) }
}
