//! A naive reference model of the queue at the newest feature level. It states the rules in docs/ as simply as possible.
//!
//! Jobs are in a plain map, and every query scans all of them without indexes or caches. The model shares plain data
//! types with the core, and the arithmetic of rate windows and device shares, which `features` tests separately. If the
//! docs leave a value unspecified, such as the jitter of a backoff, the model accepts a range and then adopts the core's
//! value. The model has no tokens, steps, batches or fair queues.
//!
//! If the model and the core disagree, the docs determine which has the bug.

mod attempts;
mod cancel;
mod children;
mod claim;
mod conflicts;
mod dependencies;
mod effects;
mod exclusions;
mod inputs;
mod job;
mod keys;
mod leases;
mod limit_groups;
mod losses;
mod needs;
mod notices;
mod operator;
mod order;
mod other_work;
mod placement;
mod plan;
mod registry;
pub mod rejections;
mod release;
mod reservations;
mod restore;
mod resubmission;
mod schedules;
mod settings;
mod start_deadlines;
mod stops;
mod submit;
mod time;
mod validation;
mod wait;
mod wait_reasons;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    applied::{CommandResponse, JobBrief},
    command::{Command, CommandRequest, EntryClocks, LimitChange, QueueEntry},
    ids::{ClusterMs, Index, JobId, LeaseId},
    job::{Json, LeaderTerm, OnConflict, Spec, Status},
    refusal::Refusal,
    settings::{ClusterPolicy, Drain, Pool},
};

use dependencies::WAKES_CHUNK;
use rejections::conflict;
use validation::{invalid_request, reject_if_invalid};

pub use dependencies::Dependency;
pub use effects::Effects;
pub use job::{Job, Lease, Op, OpStatus};
pub use keys::{IdempotencyName, USE_STEP_MS};
pub use limit_groups::LimitGroup;
pub use notices::Failures;
pub use registry::Worker;
pub use schedules::Schedule;

/// The complete state of the queue.
#[derive(Clone, Debug, Default)]
pub struct Model {
    /// All existing jobs, in any status.
    pub jobs: BTreeMap<JobId, Job>,
    pub last_job: JobId,
    pub last_lease: LeaseId,
    pub index: Index,
    pub now: EntryClocks,
    pub leader_term: LeaderTerm,
    pub drain: Drain,
    pub pool: Pool,
    pub settings: ClusterPolicy,
    /// Paused queues, each with the optional expiry of its pause. The empty name means all queues.
    pub paused: BTreeMap<Arc<str>, Option<ClusterMs>>,
    pub limits: BTreeMap<Arc<str>, LimitGroup>,
    pub paused_workers: BTreeSet<Arc<str>>,
    pub schedules: BTreeMap<Arc<str>, Schedule>,
    pub workers: BTreeMap<Arc<str>, Worker>,
    /// Workers that have left or reduced their resources, with the time until which their previous resources count.
    departed: Vec<(Worker, ClusterMs)>,
    /// Environments by digest.
    pub environments: BTreeMap<u128, Json>,
    /// The number of finished jobs per queue and status. Removed queues are counted under the empty name.
    pub totals: BTreeMap<Arc<str>, BTreeMap<Status, u64>>,
    /// Deferred child jobs that a finish submitted while the queue was not accepting jobs, by parent and op.
    pub deferred_jobs: BTreeMap<(JobId, u32), Vec<Arc<Spec>>>,
    pub failures: Failures,
    pub inputs: inputs::Inputs,
    /// Jobs that were deleted by their finish, by lease.
    pub removed: BTreeMap<LeaseId, JobId>,
    learned: BTreeMap<Arc<str>, needs::Runs>,
    pub keys: BTreeMap<(Arc<str>, Arc<str>), IdempotencyName>,
    /// Finished jobs whose dependents have not all been woken. Dependents are woken after each request, oldest first,
    /// up to the entry's limit. The next entry continues the work.
    pub ended: BTreeMap<JobId, Status>,
    /// Jobs whose suspension was recorded.
    suspended: BTreeSet<JobId>,
    /// How many more dependents this entry can wake.
    wakes_left: usize,
    /// The number of jobs that were suspended because no worker could run them: on becoming ready, and later by a tick.
    pub found_impossible: [u32; 2],
    /// The number of jobs that resubmitted lists have replaced.
    pub replaced: u32,
    /// How many idempotency names were dropped so far.
    pub names_dropped: u32,
    /// Jobs that have changed, and that `hold_impossible` has not checked yet.
    unchecked: BTreeSet<JobId>,
    /// The effects of this entry so far.
    pub effects: Effects,
    /// The principal of the current request.
    principal: Arc<str>,
}

impl Model {
    /// Applies a complete entry.
    pub fn apply(&mut self, index: Index, entry: &QueueEntry) -> Vec<CommandResponse> {
        self.begin(index, entry.clocks, entry.leader_term);
        entry.requests.iter().map(|request| self.request(request)).collect()
    }

    /// Runs before an entry's first request. Sets the clocks, and assigns a deadline to the leases of a previous
    /// leader's pool.
    pub fn begin(&mut self, index: Index, clocks: EntryClocks, leader_term: LeaderTerm) {
        self.wakes_left = WAKES_CHUNK;
        self.index = index;
        self.now = clocks;
        self.enter_leader_term(leader_term);
        self.begin_effects();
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
        self.complete_limit_removals();
        answer
    }

    fn wake_all(&mut self) {
        while self.wakes_left > 0 {
            self.move_dependents();
            if let Some((id, status)) = self.ended.first_key_value() {
                self.wake_dependents(*id, *status);
            } else if !self.wake_for_group() {
                break;
            }
        }
        self.release_inputs();
    }

    fn verb(&mut self, command: &Command) -> CommandResponse {
        if let Err(refusal) = reject_if_invalid(invalid_request(command)) {
            return CommandResponse::Refused(refusal);
        }

        match command {
            Command::Tick { hold_wall } => self.tick(*hold_wall),
            Command::Submit { jobs, atomic } => self.submit(jobs, *atomic, OnConflict::Keep),
            Command::SubmitOnce { jobs, atomic } => self.submit(jobs, *atomic, OnConflict::SkipSucceeded),
            Command::SubmitAgain { jobs, atomic, earlier } => self.submit_again(jobs, *atomic, *earlier),
            Command::Claim(claim) => match self.claim(claim) {
                Ok(claimed) => CommandResponse::Claimed(claimed),
                Err(refusal) => CommandResponse::Refused(refusal),
            },
            Command::Leases { items, claim } => self.leases(items, claim.as_ref()),
            Command::Cancel { ids, how, reason } => {
                self.each(ids, |model, id| model.cancel(id, *how, reason.as_deref()))
            }
            Command::Requeue { ids } => self.requeue_all(ids),
            Command::Hold { ids, reason } => self.each(ids, |model, id| model.hold(id, reason.as_deref())),
            Command::Priority { ids, priority } => self.each(ids, |model, id| model.reprioritize(id, *priority)),
            Command::Archive { ids } => self.each(ids, Model::archive),
            Command::Autoarchive(autoarchive) => self.autoarchive(autoarchive),
            Command::Delete { ids } => self.delete(ids),
            Command::Edit { id, edit } | Command::EditNeeds { id, edit } => match self.each(&[*id], |model, id| {
                model.edit_and_reschedule(id, edit, matches!(command, Command::EditNeeds { .. }))
            }) {
                // The entire call is rejected, because the API recomputes the edit.
                CommandResponse::Jobs(all) if matches!(all[..], [Err(Refusal::Changed { .. })]) => {
                    CommandResponse::Refused(Refusal::Changed { id: *id })
                }
                answer => answer,
            },
            Command::Drain { drained, reason } => self.set_drain(*drained, reason.clone()),
            Command::Pause { queue, paused } => self.set_pause(queue.clone(), *paused),
            Command::PauseFor { queue, for_ms } => self.pause_for(queue.clone(), *for_ms),
            Command::Pool(change) => self.set_pool(change),
            Command::Limit { name, max } => {
                respond(self.edit_limit(name, &LimitChange { max: Some(*max), ..LimitChange::default() }))
            }
            Command::EditLimit { name, change } => respond(self.edit_limit(name, change)),
            Command::Fair { fair: true, .. } => unreachable!("the model has no fair queues"),
            Command::Fair { queue, .. } if submit::is_queue_name(queue) => CommandResponse::Done,
            Command::Fair { .. } => respond(Err(rejections::invalid("queue"))),
            Command::Policy(change) => self.set_settings(change),
            Command::PolicyAndFailureCommand(change, command) => self.set_policy(change, command.as_ref()),
            Command::Tell(notifications) => self.submit_notifications(notifications),
            Command::Chunk { command, ids, versions, next } => self.chunk(command, ids, versions, *next),
            Command::IfVersion { id, version, command } => match self.job(*id).map(|job| job.version) {
                Ok(now) if now == *version => self.verb(command),
                Ok(_) => CommandResponse::Refused(conflict()),
                Err(refusal) => CommandResponse::Refused(refusal),
            },
            Command::Schedule(change) => self.schedule(change),
            Command::Forget { resource_group } => self.forget(resource_group),
            Command::ForgetQueue { queue } => self.forget_queue(queue),
            Command::Worker(change) => respond(self.change_worker(change)),
            Command::PauseWorker { id, paused } => respond(self.pause_worker(id, *paused)),
            Command::EndBatch { .. }
            | Command::StartBatch { .. }
            | Command::ReplaceMembers { .. }
            | Command::ReplaceMembersFromJob { .. } => {
                unreachable!("properties/ has the tests of batches")
            }
            Command::Outbox { .. } => unreachable!("features/outbox.rs has the tests of outboxes"),
            Command::CreateLimit { .. } => unreachable!("tests/system/ui has its test"),
            Command::PauseDevices { .. } => unreachable!("features/devices.rs has the tests of GPUs"),
            Command::Signal { .. }
            | Command::SignalByKey { .. }
            | Command::SignalStep { .. }
            | Command::EditAndRestart { .. }
            | Command::AcceptCode { .. }
            | Command::ForceDelete { .. }
            | Command::RetryFrom { .. } => {
                unreachable!("workflows/ has the tests of steps")
            }
            Command::Deploy(_) | Command::DeployWithQueues(..) | Command::Retention { .. } => {
                unreachable!("src/core/src/testing/ has the tests of these commands")
            }
            Command::As(..) | Command::Anonymous(_) | Command::Token(_) | Command::AuthMode(_) => {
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
        let apply_to_job = |id: &JobId| {
            let brief = verb(self, *id)?;
            self.check_changed_jobs();
            Ok(self.jobs.get(id).map_or(brief, |job| job.brief(brief.changed)))
        };
        CommandResponse::Jobs(ids.iter().map(apply_to_job).collect())
    }

    /// Applies the command to each job that is unchanged since it was selected.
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

    /// Looks up a job by ID. Every command responds with `not_found` for a missing job.
    fn job(&mut self, id: JobId) -> Result<&mut Job, Refusal> {
        self.jobs.get_mut(&id).ok_or(Refusal::NotFound { id })
    }

    fn job_mut(&mut self, id: JobId) -> &mut Job {
        self.jobs.get_mut(&id).expect("the caller found the job")
    }

    fn live_ids(&self, is_match: impl Fn(&Job) -> bool) -> Vec<JobId> {
        self.live().filter(|job| is_match(job)).map(|job| job.id).collect()
    }

    pub fn live(&self) -> impl Iterator<Item = &Job> {
        self.jobs.values().filter(|job| !job.status().is_final())
    }
}

fn respond(result: Result<CommandResponse, Refusal>) -> CommandResponse {
    result.unwrap_or_else(CommandResponse::Refused)
}
