//! A naive model of the queue. It is written from docs/ alone, never from the core's code.
//!
//! Jobs are in a plain map, and every question walks over all of them: there are no indexes and nothing is cached. The
//! model shares with the core only types without rules (specs, commands, answers). If the docs leave a number to the
//! core, such as the jitter of a back-off, the model allows a range and then takes the core's number.
//!
//! If both disagree, one of them has a bug, and the docs say which.

mod again;
mod attempts;
mod cancel;
mod children;
mod claim;
mod dependencies;
mod effects;
mod elsewhere;
mod job;
mod keys;
mod leases;
mod limits;
mod needs;
mod notices;
mod operator;
mod plan;
mod registry;
mod restore;
mod room;
mod schedules;
mod settings;
mod submit;
mod time;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    applied::{CommandResponse, JobBrief},
    command::{Command, CommandRequest, EntryClocks, QueueEntry},
    feature_level::FeatureLevel,
    ids::{ClusterMs, Index, JobId, LeaseId},
    job::{Json, LeaderTerm, Spec, Status},
    refusal::Refusal,
    settings::{ClusterPolicy, Drain, Pool},
};

use dependencies::WAKES_CHUNK;
use limits::{allow, wrong_request};

pub use dependencies::Latch;
pub use effects::Effects;
pub use job::{Job, Lasting, Lease, Op, OpStatus};
pub use keys::{Name, USE_STEP_MS};
pub use notices::Failures;
pub use registry::Worker;
pub use schedules::Schedule;

/// The whole queue.
#[derive(Clone, Debug, Default)]
pub struct Model {
    /// Which rules are in force.
    pub level: FeatureLevel,
    /// Every job that exists, whatever its status.
    pub jobs: BTreeMap<JobId, Job>,
    pub last_job: JobId,
    pub last_lease: LeaseId,
    pub index: Index,
    pub now: EntryClocks,
    pub leader_term: LeaderTerm,
    pub drain: Drain,
    pub pool: Pool,
    pub settings: ClusterPolicy,
    /// Paused queues, each with the end of its pause if it has one. The empty name stands for all.
    pub paused: BTreeMap<Arc<str>, Option<ClusterMs>>,
    pub limits: BTreeMap<Arc<str>, u32>,
    /// Limit groups that jobs have brought along, and that nobody relies on otherwise. They may make room for others.
    pub brought_limits: BTreeSet<Arc<str>>,
    pub schedules: BTreeMap<Arc<str>, Schedule>,
    pub workers: BTreeMap<Arc<str>, Worker>,
    /// Workers that have left or had more, and until when that counts.
    gone: Vec<(Worker, ClusterMs)>,
    /// By digest.
    pub environments: BTreeMap<u128, Json>,
    /// How often jobs of each queue have ended with each status. Forgotten queues are counted under the empty name.
    pub totals: BTreeMap<Arc<str>, BTreeMap<Status, u64>>,
    /// Jobs that a finish submitted while the queue took none, by parent and op.
    pub kept_jobs: BTreeMap<(JobId, u32), Vec<Arc<Spec>>>,
    pub failures: Failures,
    /// Jobs that were deleted by their finish, by lease.
    pub removed: BTreeMap<LeaseId, JobId>,
    learned: BTreeMap<Arc<str>, needs::Runs>,
    pub keys: BTreeMap<(Arc<str>, Arc<str>), Name>,
    /// Jobs that have ended, while not all dependents know it. They are woken after each request, the oldest first, as
    /// many as the entry may. The next entry goes on.
    pub ended: BTreeMap<JobId, Status>,
    /// Jobs whose burial was noted.
    buried: BTreeSet<JobId>,
    /// How many more dependents this entry may wake.
    wakes_left: usize,
    /// How many jobs were buried because no worker could take them: when they became ready, and later by a tick.
    pub found_impossible: [u32; 2],
    /// How many jobs lists that were given again have replaced.
    pub replaced: u32,
    /// How many idempotency names were dropped so far.
    pub names_dropped: u32,
    /// Jobs that have changed, and that the policy has not checked yet.
    stirred: BTreeSet<JobId>,
    /// The effects of this entry so far.
    pub effects: Effects,
    /// The principal of the current request.
    principal: Arc<str>,
}

impl Model {
    /// An empty queue at this feature level.
    pub fn at(level: FeatureLevel) -> Self {
        Self { level, ..Self::default() }
    }

    /// Applies a whole entry.
    pub fn apply(&mut self, index: Index, entry: &QueueEntry) -> Vec<CommandResponse> {
        self.begin(index, entry.clocks, entry.leader_term);
        entry.requests.iter().map(|request| self.request(request)).collect()
    }

    /// What an entry does before its first request: it sets the clocks, and gives the leases of another leader's pool a
    /// deadline.
    pub fn begin(&mut self, index: Index, clocks: EntryClocks, leader_term: LeaderTerm) {
        self.begin_effects();
        self.wakes_left = WAKES_CHUNK;
        self.index = index;
        self.now = clocks;
        self.enter_leader_term(leader_term);
    }

    pub fn request(&mut self, request: &CommandRequest) -> CommandResponse {
        self.principal = request.principal.clone();
        match &request.key {
            None => self.command(&request.command),
            Some(key) => self.under_key(key, &request.command),
        }
    }

    fn command(&mut self, command: &Command) -> CommandResponse {
        let answer = self.verb(command);
        self.wake_all();
        answer
    }

    fn wake_all(&mut self) {
        while self.wakes_left > 0 {
            if let Some((id, status)) = self.ended.first_key_value() {
                self.wake_dependents(*id, *status);
            } else if !self.wake_for_group() {
                return;
            }
        }
    }

    fn verb(&mut self, command: &Command) -> CommandResponse {
        if let Err(refusal) = allow(wrong_request(command)) {
            return CommandResponse::Refused(refusal);
        }
        match command {
            Command::Tick { hold_wall } => self.tick(*hold_wall),
            Command::Submit { jobs, atomic } => self.submit(jobs, *atomic, false),
            Command::SubmitOnce { jobs, atomic } => self.submit(jobs, *atomic, true),
            Command::SubmitAgain { jobs, atomic, earlier } => self.submit_again(jobs, *atomic, *earlier),
            Command::Claim(claim) => match self.claim(claim) {
                Ok(claimed) => CommandResponse::Claimed(claimed),
                Err(refusal) => CommandResponse::Refused(refusal),
            },
            Command::Leases { items, claim } => self.leases(items, claim.as_ref()),
            Command::Cancel { ids, how, reason } => {
                self.each(ids, |model, id| model.cancel(id, *how, reason.as_deref()))
            }
            Command::Kick { ids } => self.kick_all(ids),
            Command::Bury { ids, reason } => self.each(ids, |model, id| model.bury(id, reason.as_deref())),
            Command::Priority { ids, priority } => self.each(ids, |model, id| model.reprioritize(id, *priority)),
            Command::Archive { ids } => self.each(ids, Model::archive),
            Command::Autoarchive(which) => self.autoarchive(which),
            Command::Delete { ids } => self.delete(ids),
            Command::Edit { id, edit } | Command::EditNeeds { id, edit } => match self
                .each(&[*id], |model, id| model.edit(id, edit, matches!(command, Command::EditNeeds { .. })))
            {
                // The whole call is refused, because the API makes the edit again.
                CommandResponse::Jobs(all) if matches!(all[..], [Err(Refusal::Changed { .. })]) => {
                    CommandResponse::Refused(Refusal::Changed { id: *id })
                }
                answer => answer,
            },
            Command::Drain { drained, reason } => self.set_drain(*drained, reason.clone()),
            Command::Pause { queue, paused } => self.set_pause(queue.clone(), *paused),
            Command::PauseFor { queue, for_ms } => self.pause_for(queue.clone(), *for_ms),
            Command::Pool(change) => self.set_pool(change),
            Command::Limit { name, max } => self.set_limit(name.clone(), *max),
            Command::Policy(change) => self.set_settings(change),
            Command::PolicyAndFailureCommand(change, command) => self.set_policy(change, command.as_ref()),
            Command::Tell(told) => self.tell(told),
            Command::Chunk { command, ids, versions, next } => self.chunk(command, ids, versions, *next),
            Command::IfVersion { id, version, command } => match self.job(*id).map(|job| job.version) {
                Ok(now) if now == *version => self.verb(command),
                Ok(_) => CommandResponse::Refused(Refusal::Conflict { message: "".into() }),
                Err(refusal) => CommandResponse::Refused(refusal),
            },
            Command::Schedule(change) => self.schedule(change),
            Command::Forget { resource_group } => self.forget(resource_group),
            Command::ForgetQueue { queue } => self.forget_queue(queue),
            Command::Worker(change) => self.worker(change),
            Command::As(..) | Command::Token(_) | Command::AuthMode(_) => {
                unreachable!("src/core/src/testing/tokens/mod.rs has the tests of tokens")
            }
            Command::Environment { digest, value } => {
                self.environments.entry(*digest).or_insert_with(|| value.clone());
                CommandResponse::Done
            }
        }
    }

    fn each(
        &mut self,
        ids: &[JobId],
        mut verb: impl FnMut(&mut Model, JobId) -> Result<JobBrief, Refusal>,
    ) -> CommandResponse {
        let one = |id: &JobId| {
            let brief = verb(self, *id)?;
            self.bury_stirred();
            Ok(self.jobs.get(id).map_or(brief, |job| job.brief(brief.changed)))
        };
        CommandResponse::Jobs(ids.iter().map(one).collect())
    }

    /// Applies the verb to each job that has not changed since it was chosen.
    fn chunk(&mut self, command: &Command, ids: &[JobId], versions: &[Index], next: Option<JobId>) -> CommandResponse {
        let is_other = |at: usize| {
            let now = self.jobs.get(&ids[at]).map_or(0, |job| job.version.0);
            versions.get(at).is_some_and(|chosen| chosen.0 != now)
        };
        let others: BTreeSet<JobId> = (0..ids.len()).filter(|at| is_other(*at)).map(|at| ids[at]).collect();
        match self.verb(&command.without(&others)) {
            CommandResponse::Jobs(mut results) => {
                for (at, id) in ids.iter().enumerate().filter(|(_, id)| others.contains(id)) {
                    results.insert(at, Err(Refusal::Changed { id: *id }));
                }
                CommandResponse::Chunk { ids: ids.to_vec(), results, next }
            }
            refused => refused,
        }
    }

    /// A job by id. If there is none, every verb answers `not_found`.
    fn job(&mut self, id: JobId) -> Result<&mut Job, Refusal> {
        self.jobs.get_mut(&id).ok_or(Refusal::NotFound { id })
    }

    pub fn live(&self) -> impl Iterator<Item = &Job> {
        self.jobs.values().filter(|job| !job.status().is_final())
    }
}
