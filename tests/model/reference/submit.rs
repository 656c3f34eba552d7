//! Submission. A drained queue rejects the entire call. Otherwise, each job is checked for its fields, its unique key
//! and the limit on live jobs.

use std::sync::Arc;

use raftq_types::{
    applied::{CommandResponse, SubmitOutcome, Submitted},
    ids::{JobId, Priority, WallMs},
    job::{Depends, JobCounts, JobRef, Needs, OpResult, OpSpec, Spec, StartTime, Status},
    refusal::Refusal,
};

use super::{
    Model,
    attempts::too_heavy,
    dependencies::{Latch, Target, Targets, on_group},
    hold::Hold,
    job::{Job, Lasting, Op, OpStatus},
    limits::{allow, too_many_jobs, wrong_policy},
    plan::Plan,
};

type Member = Result<Arc<Spec>, Refusal>;
type Verdict = Result<Submitted, Refusal>;

impl Model {
    /// With `once`, a job is also skipped if its unique key belongs to a successful job.
    pub(super) fn submit(&mut self, jobs: &[Member], atomic: bool, once: bool) -> CommandResponse {
        self.if_open(jobs, |model| model.submit_if(jobs, atomic, once))
    }

    pub(super) fn if_open(
        &mut self,
        jobs: &[Member],
        submit: impl FnOnce(&mut Self) -> Vec<Verdict>,
    ) -> CommandResponse {
        match self.drained() {
            Some(drained) => CommandResponse::Refused(drained),
            None => match allow(too_many_jobs(jobs.len())) {
                Ok(()) if self.level.rules().missing_environment_rejects_request && self.lacks_environment(jobs) => {
                    CommandResponse::Refused(Refusal::EnvironmentGone)
                }
                Ok(()) => CommandResponse::Submitted(submit(self)),
                Err(refusal) => CommandResponse::Refused(refusal),
            },
        }
    }

    fn lacks_environment(&self, jobs: &[Member]) -> bool {
        jobs.iter().flatten().any(|spec| self.check_environment(spec).is_err())
    }

    pub(super) fn drained(&self) -> Option<Refusal> {
        self.drain.drained.then(|| Refusal::Drained {
            by: self.drain.by.clone(),
            reason: self.drain.reason.clone(),
            since_ms: self.drain.since.unwrap_or_default().0,
        })
    }

    pub(super) fn submit_batch(&mut self, jobs: &[Member], atomic: bool) -> Vec<Verdict> {
        self.submit_if(jobs, atomic, false)
    }

    fn submit_if(&mut self, jobs: &[Member], atomic: bool, once: bool) -> Vec<Verdict> {
        self.all_or_each(atomic, |model| model.submit_each(model.plan(jobs, once, &[]), once))
    }

    pub(super) fn all_or_each(&mut self, atomic: bool, submit: impl FnOnce(&mut Self) -> Vec<Verdict>) -> Vec<Verdict> {
        let mut after = self.clone();
        let verdicts = submit(&mut after);
        if atomic && verdicts.iter().any(Result::is_err) {
            return verdicts.into_iter().map(|verdict| Err(verdict.err().unwrap_or(Refusal::Aborted))).collect();
        }
        *self = after;
        verdicts
    }

    pub(super) fn submit_each(&mut self, plans: Vec<Result<Plan, Refusal>>, once: bool) -> Vec<Verdict> {
        let ids = self.future_ids(&plans);
        let mut verdicts = Vec::new();
        for (at, plan) in plans.into_iter().enumerate() {
            let kicks = once && matches!(plan, Ok(Plan::Existing(..)));
            let verdict = plan.map(|plan| self.carry_out(plan, ids[at].expect("an accepted job has an id"), &ids));
            if let Some(id) = ids[at].filter(|id| kicks && self.is_to_run_again(*id)) {
                self.kick(id).expect("a buried job can be kicked");
                self.bury_stirred();
            }
            verdicts.push(verdict);
        }
        verdicts
    }

    /// Whether the job has failed. A lost job that must not run twice is left for an operator.
    pub(super) fn is_to_run_again(&self, id: JobId) -> bool {
        let job = &self.jobs[&id];
        job.has_failed() && !(self.level.rules().resubmission_skips_lost_jobs && job.is_in_doubt())
    }

    fn carry_out(&mut self, plan: Plan, id: JobId, ids: &[Option<JobId>]) -> Submitted {
        match plan {
            Plan::New(spec, targets) => {
                self.last_job = id;
                self.create_limits(&spec);
                self.know_group(&spec);
                self.jobs.insert(id, self.new_job(&spec, &targets, ids));
                self.settle(id);
                self.stirred.insert(id);
                self.effects.news.insert(id);
                self.bury_stirred();
                Submitted { id, outcome: SubmitOutcome::Created }
            }
            Plan::Existing(spec, _) | Plan::Twin(spec, _) => {
                self.join(id, &spec);
                Submitted { id, outcome: SubmitOutcome::Existing }
            }
            Plan::Done(spec, id) => {
                if self.level.rules().skipped_jobs_merge_groups {
                    self.join(id, &spec);
                }
                Submitted { id, outcome: SubmitOutcome::Existing }
            }
        }
    }

    /// Adds the groups to the job that holds the key, unless that job would become too large.
    fn join(&mut self, id: JobId, newcomer: &Spec) {
        let job = self.jobs.get_mut(&id).expect("the job has the key");
        let mut spec = Spec::clone(&job.spec);
        spec.groups.extend(newcomer.groups.iter().cloned());
        if spec.groups.len() > job.spec.groups.len() && too_heavy(&spec, job.output_bytes()).is_none() {
            job.spec = Arc::new(spec);
            if !job.status().is_final() {
                job.shed();
                self.changed(id);
            }
        }
    }

    /// Returns the ID that each job will get, because jobs can depend on later jobs in the batch.
    pub(super) fn future_ids(&self, plans: &[Result<Plan, Refusal>]) -> Vec<Option<JobId>> {
        let mut last = self.last_job.0;
        let mut ids: Vec<Option<JobId>> = Vec::new();
        for plan in plans {
            ids.push(match plan {
                Err(_) => None,
                Ok(Plan::New(..)) => {
                    last += 1;
                    Some(JobId(last))
                }
                Ok(Plan::Existing(_, id) | Plan::Done(_, id)) => Some(*id),
                Ok(Plan::Twin(_, first)) => ids[*first],
            });
        }
        ids
    }

    fn new_job(&self, spec: &Spec, targets: &Targets, ids: &[Option<JobId>]) -> Job {
        let mut position = 0..;
        let mut latch = |(depends, target): (&Depends, &Target)| {
            let position = position.next().expect("it goes on");
            let on = match (target, &depends.on) {
                (Target::Job(id), _) => *id,
                (Target::Member(at), _) => ids[*at].expect("a job that waits for a refused one is refused"),
                (Target::Group, JobRef::Group(group)) => {
                    let outcome = (!self.is_open(group, self.last_job)).then_some(Status::Success);
                    return Latch {
                        on: on_group(position),
                        accept: depends.accept,
                        outcome,
                        group: Some(group.clone()),
                    };
                }
                (Target::Group, _) => panic!("it was made from the name of a group"),
            };
            let outcome = self.jobs.get(&on).and_then(|other| self.outcome_for(other, depends.accept));
            Latch { on, accept: depends.accept, outcome, group: None }
        };
        let latches = |(op, targets): (&OpSpec, &Vec<Target>)| op.depends.iter().zip(targets).map(&mut latch).collect();
        let depends: Vec<Vec<Latch>> = spec.ops.iter().zip(targets).map(latches).collect();
        let mut spec = spec.clone();
        let said = spec.ops.iter_mut().flat_map(|op| &mut op.depends);
        let jobs = said.zip(depends.iter().flatten()).filter(|(_, latch)| latch.group.is_none());
        jobs.for_each(|(said, latch)| said.on = JobRef::Id(latch.on));
        spec.submitted_by = spec.submitted_by.or(Some((&*self.principal).into()));
        self.fresh(&spec, depends)
    }

    pub(super) fn full(&self) -> Option<Refusal> {
        let limit = self.settings.live_jobs_max;
        (self.live().count() as u64 + self.reserved() >= limit).then_some(Refusal::QueueFull { limit })
    }

    /// Returns the live job that holds a unique key. If older holders have failed, this is the newest job.
    pub(super) fn holder_of(&self, unique: Option<&Arc<str>>) -> Option<JobId> {
        let unique = unique?;
        self.live().filter(|job| job.spec.unique.as_ref() == Some(unique)).map(|job| job.id).max()
    }

    /// The first job that has succeeded with a unique key.
    pub(super) fn succeeded_with(&self, unique: Option<&Arc<str>>) -> Option<JobId> {
        let unique = unique.filter(|_| self.level.rules().submit_once)?;
        let mut successes = self.jobs.values().filter(|job| job.status() == Status::Success);
        successes.find(|job| job.spec.unique.as_ref() == Some(unique)).map(|job| job.id)
    }

    /// For a job that must not run twice, returns the newest job with the same key, if that job failed after it was
    /// lost.
    pub(super) fn lost_with(&self, spec: &Spec) -> Option<JobId> {
        spec.unique
            .as_ref()
            .filter(|_| self.level.rules().resubmission_skips_finished_lost_jobs && !spec.policy.rerun_on_loss)?;
        let newest = self.jobs.values().rfind(|job| job.spec.unique == spec.unique)?;
        (newest.status() == Status::Error && newest.is_in_doubt()).then_some(newest.id)
    }

    /// A spec can refer only to a stored environment.
    pub(super) fn check_environment(&self, spec: &Spec) -> Result<(), Refusal> {
        match spec.environment.filter(|digest| !self.environments.contains_key(digest)) {
            Some(_) => Err(Refusal::invalid("environment", "")),
            None => Ok(()),
        }
    }

    pub(super) fn create_limits(&mut self, spec: &Spec) {
        for (name, max) in &spec.limits {
            match max {
                None => {
                    self.brought_limits.remove(name);
                }
                Some(_) if self.limits.contains_key(name) => (),
                Some(max) => {
                    self.limits.insert(name.clone(), *max);
                    if self.level.rules().unused_groups_are_evicted {
                        self.brought_limits.insert(name.clone());
                    }
                }
            }
        }
    }

    fn fresh(&self, spec: &Spec, depends: Vec<Vec<Latch>>) -> Job {
        let priority = spec.priority.unwrap_or_default();
        let op = |priority: Priority| Op {
            priority,
            status: OpStatus::Queued,
            attempts: 0,
            reserved_at: None,
            exec_at: None,
            lease_ended_at: None,
            history: Vec::new(),
            retries_used: 0,
            lost: 0,
            start_failures: 0,
            result: Arc::new(OpResult::default()),
            last: None,
        };
        Job {
            submitted_at: self.now.cluster,
            id: self.last_job,
            spec: Arc::new(spec.clone()),
            ops: spec.ops.iter().map(|each| op(each.priority.unwrap_or(priority))).collect(),
            hold: self.first_hold(spec.when),
            version: self.index,
            received_at: self.now.wall,
            changed_at: self.now.wall,
            ended_at: None,
            archived: false,
            log: Vec::new(),
            log_dropped: 0,
            reasons: Vec::new(),
            progress: None,
            checkpoint: None,
            started_at: None,
            depends,
            raised: Needs::default(),
            counts: JobCounts::default(),
        }
    }

    fn first_hold(&self, when: StartTime) -> Lasting {
        match when {
            StartTime::Now => Lasting::exactly(Hold::None),
            StartTime::Delay(ms) => self.delayed(ms),
            StartTime::RunAt(WallMs(0)) => Lasting::exactly(Hold::None),
            StartTime::RunAt(at) if at <= self.now.wall && !self.level.rules().run_at_waits_for_tick => {
                Lasting::exactly(Hold::None)
            }
            StartTime::RunAt(at) => Lasting::exactly(Hold::RunAt(at)),
        }
    }
}

/// Rejects the first field that exceeds a limit (docs/reference/limits.md), or a spec whose total size is too
/// large.
pub(super) fn check(spec: &Spec) -> Result<(), Refusal> {
    bad_field(spec).map(|field| Refusal::invalid(field, "")).or(too_heavy(spec, 0)).map_or(Ok(()), Err)
}

fn bad_field(spec: &Spec) -> Option<&'static str> {
    if !is_queue_name(&spec.queue) {
        return Some("queue");
    }
    wrong_policy(spec).or((spec.ops.is_empty() || spec.ops.len() > 100).then_some("ops"))
}

fn is_queue_name(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-+/;.$_()".contains(&byte);
    !name.is_empty() && name.len() <= 200 && !name.starts_with('-') && name.bytes().all(allowed)
}
