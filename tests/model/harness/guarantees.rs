//! Checks the guarantees of docs/about/guarantees.md without the model, using only the requests, the responses, and the
//! rows before and after each entry.

use std::collections::{BTreeMap, BTreeSet};

use raftq_core::{
    rows::{Row, RowKey},
    testing::MemoryRows,
};
use raftq_types::{
    applied::{ApplyResult, CommandResponse, NextDeadline, SubmitOutcome},
    command::{Claim, ClaimTarget, Command, CommandRequest, IdempotencyKey, LeaseAction, QueueEntry},
    ids::{ClusterMs, JobId, LeaseId, WallMs},
    job::{Job, LeaderTerm, Lease, NotBefore, OpStatus, Origin, StartTime, Status},
    refusal::Refusal,
    settings::Pool,
};

use crate::harness::store::{Place, stored_jobs};

const KEY_UNUSED_MS: u64 = 15 * 60 * 1000;
const KEY_WINDOW: u64 = 1024;

/// The commitments that the core's responses have made so far.
#[derive(Default)]
pub struct Guarantees {
    last_job: JobId,
    last_lease: LeaseId,
    /// Jobs whose cancel was acknowledged as `canceled`.
    canceled: BTreeSet<JobId>,
    drained: Option<bool>,
    answers: BTreeMap<(String, String), KeyHistory>,
    grants: BTreeMap<LeaseId, Grant>,
    /// The start times of the delayed jobs.
    start_times: BTreeMap<JobId, NotBefore>,
    /// The start times in the specs of those jobs.
    requested_starts: BTreeMap<JobId, StartTime>,
    pool: Pool,
}

#[derive(Default)]
struct KeyHistory {
    used: ClusterMs,
    highest: u64,
    answers: BTreeMap<u64, (u128, CommandResponse)>,
    /// The name may have expired after any number up to this value.
    unsure_to: Option<u64>,
}

/// A lease that was granted, and its deadline.
struct Grant {
    job: JobId,
    /// `None` for a pool's lease, until another process becomes the leader.
    until: Option<ClusterMs>,
    leader_term: Option<LeaderTerm>,
}

/// Whether a request was new, judging by its idempotency key.
#[derive(PartialEq)]
enum Novelty {
    New,
    /// The request had no effect, because it was a retry or its key was invalid.
    Repeat,
    Unknown,
}

type Verdict = Result<(), String>;

/// Unwraps chunks and conditional commands, because the guarantees apply to the inner commands.
fn unwrapped(entry: &QueueEntry, applied: &ApplyResult) -> (QueueEntry, Vec<CommandResponse>) {
    let mut entry = entry.clone();
    for request in &mut entry.requests {
        if let Command::Chunk { command, .. } | Command::IfVersion { command, .. } = &request.command {
            request.command = Command::clone(command);
        }
    }
    let answers = applied.answers.iter().map(|answer| match answer {
        CommandResponse::Chunk { results, .. } => CommandResponse::Jobs(results.clone()),
        other => other.clone(),
    });
    (entry, answers.collect())
}

impl Guarantees {
    /// Checks one applied entry and the resulting rows.
    pub fn check(
        &mut self,
        entry: &QueueEntry,
        applied: &ApplyResult,
        next: NextDeadline,
        store: &MemoryRows,
    ) -> Verdict {
        let (entry, answers) = &unwrapped(entry, applied);
        self.new_leader(entry);
        for (request, answer) in entry.requests.iter().zip(answers) {
            match self.p7_repeats(entry, request, answer)? {
                Novelty::New => self.request(entry, &request.command, answer)?,
                Novelty::Repeat => {}
                Novelty::Unknown => self.lose_track(&request.command, answer),
            }
        }

        let live: Vec<_> = stored_jobs(store).filter(|(place, _)| *place == Place::Live).map(|(_, job)| job).collect();
        let live: BTreeMap<JobId, &Job> = live.iter().map(|job| (job.id, &**job)).collect();
        self.p3_one_lease_per_op(&live)?;
        self.p4_canceled_never_starts(entry, store)?;
        self.p10_leases_last(entry, &live)?;
        self.p10_delays_last(entry, &live)?;
        p12_every_deadline_is_scheduled(entry, next, &live)?;

        let delayed = live.values().filter(|job| job.status() == Status::Delayed);
        self.start_times = delayed.filter_map(|job| Some((job.id, job.wait.not_before?))).collect();
        let requested_start = |id: &JobId| Some((*id, store.rows.get(&RowKey::Spec(*id))?.clone().into_spec()?.0.when));
        self.requested_starts = self.start_times.keys().filter_map(requested_start).collect();
        if let Some(Row::Pool(pool)) = store.rows.get(&RowKey::Pool) {
            self.pool = pool.clone();
        }
        Ok(())
    }

    /// A restore ends all leases. Job IDs and lease numbers that were issued are never reused.
    pub fn restored(&mut self) {
        self.grants.clear();
    }

    /// Records the minimum duration of the previous pool's leases after the first entry of a new leader.
    fn new_leader(&mut self, entry: &QueueEntry) {
        for grant in self.grants.values_mut().filter(|grant| grant.until.is_none()) {
            let same =
                |by: LeaderTerm| (by.node, by.incarnation) == (entry.leader_term.node, entry.leader_term.incarnation);
            if !grant.leader_term.is_some_and(same) {
                grant.until = Some(entry.clocks.cluster.after(self.pool.timeout_ms));
            }
        }
    }

    fn request(&mut self, entry: &QueueEntry, command: &Command, answer: &CommandResponse) -> Verdict {
        match (command, answer) {
            (
                Command::Submit { jobs, .. } | Command::SubmitOnce { jobs, .. } | Command::SubmitAgain { jobs, .. },
                CommandResponse::Submitted(all),
            ) => {
                if !jobs.iter().flatten().any(|spec| matches!(spec.origin, Some(Origin::RunningJob(_)))) {
                    self.p5_drained_means_closed()?;
                }
                for replaced in all.iter().flatten().filter(|job| job.outcome == SubmitOutcome::Replaced) {
                    self.start_times.remove(&replaced.id);
                }
                let new = all.iter().flatten().filter(|submitted| !submitted.existed());
                new.map(|submitted| submitted.id).try_for_each(|id| self.p2_ids_rise(id))
            }
            (Command::Claim(claim), CommandResponse::Claimed(_)) => self.claimed(entry, claim, answer),
            (Command::Leases { items, claim }, CommandResponse::Leases { results, .. }) => {
                for (item, result) in items.iter().zip(results) {
                    let Ok(state) = result else { continue };
                    match item.action {
                        LeaseAction::Touch { .. } => self.touched(entry, item.lease, state.lease_ms),
                        LeaseAction::Start { .. } | LeaseAction::Record(_) => {}
                        LeaseAction::Suspend(_)
                        | LeaseAction::Success { .. }
                        | LeaseAction::SuccessKeepingJobs { .. }
                        | LeaseAction::Failure { .. }
                        | LeaseAction::Release { .. }
                        | LeaseAction::ReleaseWithCause { .. }
                        | LeaseAction::GiveUp { .. }
                        | LeaseAction::With(..) => drop(self.grants.remove(&item.lease)),
                    }
                }
                claim.as_ref().map_or(Ok(()), |claim| self.claimed(entry, claim, answer))
            }
            (Command::Cancel { .. }, CommandResponse::Jobs(all)) => {
                let canceled = all.iter().flatten().filter(|job| job.status == Status::Canceled);
                self.canceled.extend(canceled.map(|job| job.id));
                Ok(())
            }
            (Command::Worker(_), CommandResponse::Evicted { jobs, .. }) => {
                self.grants.retain(|_, grant| !jobs.contains(&grant.job));
                Ok(())
            }
            (Command::Drain { drained, .. }, CommandResponse::Drain(_)) => {
                self.drained = Some(*drained);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Stops tracking anything that this command may have changed, because its effect cannot be observed.
    fn lose_track(&mut self, command: &Command, answer: &CommandResponse) {
        self.drained = None;
        if let CommandResponse::Evicted { jobs, .. } = answer {
            self.grants.retain(|_, grant| !jobs.contains(&grant.job));
        }
        if let Command::Leases { items, .. } = command {
            self.grants.retain(|lease, _| items.iter().all(|item| item.lease != *lease));
        }
    }

    fn p2_ids_rise(&mut self, id: JobId) -> Verdict {
        let before = std::mem::replace(&mut self.last_job, id);
        if id <= before { Err(format!("P2: job {id} was given out after {before}")) } else { Ok(()) }
    }

    fn p5_drained_means_closed(&self) -> Verdict {
        if self.drained == Some(true) { Err("P5: a submission was accepted while drained".into()) } else { Ok(()) }
    }

    fn claimed(&mut self, entry: &QueueEntry, claim: &Claim, answer: &CommandResponse) -> Verdict {
        let (CommandResponse::Claimed(claimed) | CommandResponse::Leases { claimed, .. }) = answer else {
            return Ok(());
        };
        for grant in claimed.iter().flatten() {
            if grant.lease <= self.last_lease {
                return Err(format!("P3: lease {} was granted after {}", grant.lease, self.last_lease));
            }
            self.last_lease = grant.lease;
            let until = (!claim.pool).then(|| entry.clocks.cluster.after(grant.lease_ms));
            let leader_term = claim.pool.then_some(entry.leader_term);
            self.grants.insert(grant.lease, Grant { job: grant.job, until, leader_term });
        }
        Ok(())
    }

    fn touched(&mut self, entry: &QueueEntry, lease: LeaseId, lease_ms: u64) {
        if let Some(grant) = self.grants.get_mut(&lease).filter(|grant| grant.leader_term.is_none()) {
            grant.until = Some(entry.clocks.cluster.after(lease_ms));
        }
    }

    /// A retry within the window gets the original response. Responses are retained until the name has been unused for
    /// 15 minutes.
    fn p7_repeats(
        &mut self,
        entry: &QueueEntry,
        request: &CommandRequest,
        answer: &CommandResponse,
    ) -> Result<Novelty, String> {
        let Some(IdempotencyKey { name, number, digest }) = &request.key else { return Ok(Novelty::New) };
        if matches!(answer, CommandResponse::Refused(refusal) if refusal.field() == Some("idempotency-key")) {
            return Ok(Novelty::Repeat);
        }

        let now = entry.clocks.cluster;
        let history = self.answers.entry((request.principal.to_string(), name.to_string())).or_default();
        let fresh = now.0 < history.used.0 + KEY_UNUSED_MS;
        if !fresh && !std::mem::take(&mut history.answers).is_empty() {
            history.unsure_to = Some(history.highest);
        }
        if history.unsure_to.is_some_and(|to| *number <= to) {
            return Ok(Novelty::Unknown);
        }
        let refused = history.answers.get(number).is_some_and(|(first, _)| first != digest);
        if refused || *number + KEY_WINDOW <= history.highest {
            return Ok(Novelty::Repeat);
        }

        // An empty claim and an edit of a changed job are not final responses, because both commands are proposed again
        // with the same key.
        let is_nothing = match answer {
            CommandResponse::Claimed(claimed) => claimed.is_empty(),
            CommandResponse::Refused(refusal) => matches!(refusal, Refusal::Changed { .. } | Refusal::EnvironmentGone),
            _ => false,
        };
        if is_nothing && !history.answers.contains_key(number) {
            return Ok(Novelty::New);
        }

        history.used = now;
        match history.answers.get(number) {
            Some((_, first)) if first == answer => Ok(Novelty::Repeat),
            Some((_, first)) => Err(format!("P7: {name}/{number} was answered {first:?} and then {answer:?}")),
            None => {
                history.highest = history.highest.max(*number);
                history.answers.insert(*number, (*digest, answer.clone()));
                Ok(Novelty::New)
            }
        }
    }

    fn p3_one_lease_per_op(&self, live: &BTreeMap<JobId, &Job>) -> Verdict {
        let mut distinct = BTreeSet::new();
        for job in live.values() {
            let leases: Vec<LeaseId> = leases(job).map(|lease| lease.id).collect();
            if leases.len() > 1 {
                return Err(format!("P3: job {} has several leases: {leases:?}", job.id));
            }
            if let Some(twice) = leases.iter().find(|lease| !distinct.insert(**lease)) {
                return Err(format!("P3: lease {twice} is on two jobs"));
            }
        }
        Ok(())
    }

    /// A canceled job never starts, unless an operator reverts the cancellation with a requeue.
    fn p4_canceled_never_starts(&mut self, entry: &QueueEntry, store: &MemoryRows) -> Verdict {
        let requeued = named(entry, |command| if let Command::Requeue { ids } = command { Some(ids) } else { None });
        self.canceled.retain(|id| !requeued.contains(id));
        match stored_jobs(store).find(|(_, job)| self.canceled.contains(&job.id) && job.status() != Status::Canceled) {
            Some((_, job)) => Err(format!("P4: job {} was canceled and is {}", job.id, job.status().name())),
            None => Ok(()),
        }
    }

    /// A lease ends only through a call by its holder, a cancellation, an eviction or expiry.
    fn p10_leases_last(&mut self, entry: &QueueEntry, live: &BTreeMap<JobId, &Job>) -> Verdict {
        let canceled = named(entry, |command| if let Command::Cancel { ids, .. } = command { Some(ids) } else { None });
        let now = entry.clocks.cluster;
        let is_leased =
            |id: LeaseId, job: JobId| live.get(&job).is_some_and(|job| leases(job).any(|lease| lease.id == id));
        let ended: Vec<LeaseId> =
            self.grants.iter().filter(|(id, grant)| !is_leased(**id, grant.job)).map(|(id, _)| *id).collect();
        for id in ended {
            let grant = self.grants.remove(&id).expect("the lease was listed above");
            let over = grant.until.is_some_and(|until| until <= now);
            if !over && !canceled.contains(&grant.job) {
                return Err(format!(
                    "P10: lease {id} of job {} ended at {now}, granted until {:?}",
                    grant.job, grant.until
                ));
            }
        }
        Ok(())
    }

    /// A delay ends only when it elapses or the job is requeued, replaced or given another start time.
    fn p10_delays_last(&self, entry: &QueueEntry, live: &BTreeMap<JobId, &Job>) -> Verdict {
        let requeued = named(entry, |command| match command {
            Command::Requeue { ids } => Some(ids),
            Command::Claim(Claim { wanted: ClaimTarget::AnyState(ids), .. })
            | Command::Leases { claim: Some(Claim { wanted: ClaimTarget::AnyState(ids), .. }), .. } => Some(ids),
            _ => None,
        });
        let is_rescheduled = |id: &JobId| {
            entry.requests.iter().any(|request| match &request.command {
                Command::Edit { id: edited, edit } | Command::EditNeeds { id: edited, edit } if edited == id => {
                    edit.spec.iter().flatten().any(|spec| Some(&spec.when) != self.requested_starts.get(id))
                }
                _ => false,
            })
        };

        for (id, start) in self.start_times.iter().filter(|(id, _)| !is_rescheduled(id)) {
            let due = match start {
                NotBefore::Cluster(until) => *until <= entry.clocks.cluster,
                NotBefore::Wall(at) => *at <= entry.clocks.wall,
            };
            let runs = |job: &&Job| matches!(job.status(), Status::Queued | Status::Reserved | Status::Running);
            if !due && !requeued.contains(id) && live.get(id).is_some_and(runs) {
                return Err(format!("P10: job {id} is ready before {start:?} at {:?}", entry.clocks));
            }
        }
        Ok(())
    }
}

/// Every live job is claimable, has a lease that can end, or has a visible obstacle. The state requests a tick for the
/// earliest deadline.
fn p12_every_deadline_is_scheduled(entry: &QueueEntry, next: NextDeadline, live: &BTreeMap<JobId, &Job>) -> Verdict {
    let mut first: (Option<ClusterMs>, Option<WallMs>) = (None, None);
    for job in live.values() {
        if job.status().is_final() {
            return Err(format!("P12: job {} is {} among the live", job.id, job.status().name()));
        }
        for lease in leases(job) {
            let own = |leader_term: LeaderTerm| {
                (leader_term.node, leader_term.incarnation) == (entry.leader_term.node, entry.leader_term.incarnation)
            };
            if lease.deadline.is_none() && !lease.holder.leader_term.is_some_and(own) {
                return Err(format!("P12: lease {} of job {} would never end", lease.id, job.id));
            }
            first.0 = earlier(first.0, lease.deadline);
        }

        if job.status() == Status::Suspended || job.lease().is_some() {
            continue;
        }
        match job.wait.not_before {
            Some(NotBefore::Cluster(until)) => first.0 = earlier(first.0, Some(until)),
            Some(NotBefore::Wall(at)) => first.1 = earlier(first.1, Some(at)),
            None => {}
        }
        first.1 = earlier(first.1, job.expires_at());
        first.0 = earlier(first.0, job.wait.placement().backoff_until);
        first.0 = earlier(first.0, job.reservation().map(|reservation| reservation.until));
    }

    let is_scheduled = |deadline: Option<u64>, next_tick: Option<u64>| {
        deadline.is_none_or(|deadline| next_tick.is_some_and(|at| at <= deadline))
    };
    // An immediate tick satisfies every deadline.
    if next.cluster == Some(ClusterMs(0)) {
        return Ok(());
    }
    if !is_scheduled(first.0.map(|at| at.0), next.cluster.map(|at| at.0))
        || !is_scheduled(first.1.map(|at| at.0), next.wall.map(|at| at.0))
    {
        return Err(format!("P12: the first deadline is {first:?}, and the state asks for {next:?}"));
    }
    Ok(())
}

fn earlier<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        (one, other) => one.or(other),
    }
}

fn leases(job: &Job) -> impl Iterator<Item = &Lease> {
    job.ops.iter().filter_map(|op| match &op.status {
        OpStatus::Reserved(lease) | OpStatus::Running(lease) | OpStatus::Canceling(lease, _) => Some(&**lease),
        OpStatus::Queued | OpStatus::Success | OpStatus::Error | OpStatus::Canceled => None,
    })
}

/// Returns all jobs that the entry's commands of one kind refer to.
fn named<'a>(entry: &'a QueueEntry, ids: impl Fn(&'a Command) -> Option<&'a Vec<JobId>>) -> BTreeSet<JobId> {
    entry.requests.iter().filter_map(|request| ids(&request.command)).flatten().copied().collect()
}
