//! Submission. A job that has ended cannot send a call, and a drained queue accepts only the calls of running jobs. Each job is
//! then checked for its fields, its unique key and the limit on live jobs.

use std::sync::Arc;

use raftq_types::{
    applied::{CommandResponse, SubmitOutcome, Submitted},
    ids::{JobId, Priority, WallMs},
    job::{
        Depends, JobCounts, JobRef, Needs, NotBefore, OnConflict, OpResult, OpSpec, Origin, Spec, StartTime, Status,
    },
    refusal::{Refusal, StateCause},
};

use super::{
    Model,
    attempts::check_size,
    conflicts::without_conflict_options,
    dependencies::{Dependency, Target, Targets, on_group},
    job::{Job, Op, OpStatus},
    plan::Plan,
    rejections::invalid,
    validation::{invalid_policy, invalid_scheduling, reject_if_invalid, too_many_jobs},
    wait::Wait,
};

type Member = Result<Arc<Spec>, Refusal>;
pub(super) type Verdict = Result<Submitted, Refusal>;

impl Model {
    /// `default` applies to the jobs that specify no conflict policy.
    pub(super) fn submit(&mut self, jobs: &[Member], atomic: bool, default: OnConflict) -> CommandResponse {
        self.if_open(jobs, |model| model.submit_with_retries(jobs, atomic, default))
    }

    pub(super) fn if_open(
        &mut self,
        jobs: &[Member],
        submit: impl FnOnce(&mut Self) -> Vec<Verdict>,
    ) -> CommandResponse {
        let origin = jobs.iter().flatten().next().and_then(|spec| spec.origin);
        let is_from_running_job = self.running_sender(origin).is_some();
        if let Some(Origin::RunningJob(id)) = origin
            && id <= self.last_job
            && !is_from_running_job
        {
            return CommandResponse::Refused(StateCause::SenderEnded { id }.into());
        }
        match self.drained().filter(|_| !is_from_running_job) {
            Some(drained) => CommandResponse::Refused(drained),
            None => match reject_if_invalid(too_many_jobs(jobs.len())) {
                Ok(()) if self.lacks_environment(jobs) => CommandResponse::Refused(Refusal::EnvironmentGone),
                Ok(()) => CommandResponse::Submitted(submit(self)),
                Err(refusal) => CommandResponse::Refused(refusal),
            },
        }
    }

    pub(super) fn running_sender(&self, origin: Option<Origin>) -> Option<JobId> {
        let Some(Origin::RunningJob(id)) = origin else { return None };
        self.jobs.get(&id)?.leased_op().map(|_| id)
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
        self.submit_unless_aborted(self.plan(jobs, OnConflict::Keep, &[]), atomic, OnConflict::Keep)
    }

    /// Only a rejected plan aborts an atomic batch. A job that fails to replace an earlier job of the same batch is
    /// rejected alone.
    pub(super) fn submit_unless_aborted(
        &mut self,
        plans: Vec<Result<Plan, Refusal>>,
        atomic: bool,
        default: OnConflict,
    ) -> Vec<Verdict> {
        if is_aborted(&plans, atomic) {
            return plans.into_iter().map(|plan| Err(plan.err().unwrap_or(Refusal::Aborted))).collect();
        }
        self.submit_each(plans, default)
    }

    pub(super) fn submit_each(&mut self, plans: Vec<Result<Plan, Refusal>>, default: OnConflict) -> Vec<Verdict> {
        let ids = self.future_ids(&plans);
        let submit = |(plan, id): (Result<Plan, Refusal>, &Option<JobId>)| {
            let plan = plan?;
            let id = id.expect("an accepted job has an ID");
            Ok(Submitted { id, outcome: self.carry_out(plan, id, &ids, default)? })
        };
        plans.into_iter().zip(&ids).map(submit).collect()
    }

    fn carry_out(
        &mut self,
        plan: Plan,
        id: JobId,
        ids: &[Option<JobId>],
        default: OnConflict,
    ) -> Result<SubmitOutcome, Refusal> {
        self.repair_failures(id);
        let (policy, spec) = match plan {
            Plan::New(spec, targets) => {
                let superseded = self.superseded_by(&spec);
                self.last_job = id;
                self.redefine_idle_limits(&spec);
                self.create_limits(&spec);
                self.create_resource_group(&spec);
                let mut job = self.new_job(&spec, &targets, ids);
                job.depends[0].extend(self.waits_for_outdated(&spec));
                self.jobs.insert(id, job);

                self.settle(id);
                self.unchecked.insert(id);
                self.effects.news.insert(id);
                self.check_changed_jobs();
                superseded.into_iter().for_each(|old| self.supersede(old, id));
                return Ok(SubmitOutcome::Created);
            }
            Plan::Existing(spec, _) => (spec.on_conflict.unwrap_or(default), spec),
            Plan::Duplicate(spec, _) if spec.on_conflict == Some(OnConflict::Replace) => (OnConflict::Replace, spec),
            Plan::Duplicate(spec, _) | Plan::Done(spec, _) => (OnConflict::Keep, spec),
        };

        self.join(id, &spec);
        self.resolve_conflict(id, &spec, policy)
    }

    /// Adds the groups to the job that holds the key, unless that job would become too large.
    fn join(&mut self, id: JobId, newcomer: &Spec) {
        let job = &self.jobs[&id];
        let added = &newcomer.groups - &job.spec.groups;
        let spec = Spec { groups: &job.spec.groups | &added, ..Spec::clone(&job.spec) };
        if added.is_empty() || check_size(&spec, job.output_bytes()).is_some() {
            return;
        }

        let job = self.job_mut(id);
        job.spec = Arc::new(spec);
        if job.status().is_final() {
            return;
        }
        job.evict_log_lines();
        self.changed(id);
        self.check_changed_jobs();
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
                Ok(Plan::Duplicate(_, first)) => ids[*first],
            });
        }
        ids
    }

    fn new_job(&self, spec: &Spec, targets: &Targets, ids: &[Option<JobId>]) -> Job {
        let mut position = 0..;
        let mut dependency = |(depends, target): (&Depends, &Target)| {
            let position = position.next().expect("it goes on");
            let on = match (target, &depends.on) {
                (Target::Job(id), _) => *id,
                (Target::Member(at), _) => ids[*at].expect("a job that waits for a refused one is refused"),
                (Target::Group, JobRef::Group(group)) => {
                    let outcome = self.group_outcome(group, self.last_job);
                    return Dependency {
                        on: on_group(position),
                        accept: depends.accept,
                        outcome,
                        group: Some(group.clone()),
                    };
                }
                (Target::Group, _) => panic!("it was made from the name of a group"),
            };
            let outcome = self.jobs.get(&on).and_then(|other| Self::outcome_for(other, depends.accept));
            Dependency { on, accept: depends.accept, outcome, group: None }
        };

        let dependencies =
            |(op, targets): (&OpSpec, &Vec<Target>)| op.depends.iter().zip(targets).map(&mut dependency).collect();
        let depends: Vec<Vec<Dependency>> = spec.ops.iter().zip(targets).map(dependencies).collect();

        let mut spec = without_conflict_options(spec);
        let declared = spec.ops.iter_mut().flat_map(|op| &mut op.depends);
        let jobs = declared.zip(depends.iter().flatten()).filter(|(_, dependency)| dependency.group.is_none());
        jobs.for_each(|(declared, dependency)| declared.on = JobRef::Id(dependency.on));
        spec.submitted_by = spec.submitted_by.or(Some((&*self.principal).into()));
        spec.tenant = spec.tenant.or(spec.submitted_by.as_deref().map(Into::into));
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

    /// The first job that has succeeded with a unique key, unless a successor with that key decides.
    pub(super) fn succeeded_with(&self, unique: Option<&Arc<str>>) -> Option<JobId> {
        let unique = unique?;
        let mut successes = self
            .jobs
            .values()
            .filter(|job| job.status() == Status::Success && !self.inputs.forgotten.contains(&job.id));
        let first = successes.find(|job| job.spec.unique.as_ref() == Some(unique))?;
        let current = &self.jobs[&self.current_job(first.id)];
        if current.spec.unique != first.spec.unique || !current.status().is_final() {
            return Some(first.id);
        }
        (current.status() == Status::Success || current.is_unrepeatable()).then_some(current.id)
    }

    /// For a job that must not run twice, returns the newest job with the same key, if that job has failed and may
    /// have run.
    pub(super) fn lost_with(&self, spec: &Spec) -> Option<JobId> {
        spec.unique.as_ref().filter(|_| !spec.policy.rerun_on_loss)?;
        let newest = self.jobs.values().rfind(|job| job.spec.unique == spec.unique && job.status().is_final())?;
        (newest.status() == Status::Error && newest.is_unrepeatable()).then_some(newest.id)
    }

    /// A spec can refer only to a stored environment.
    pub(super) fn check_environment(&self, spec: &Spec) -> Result<(), Refusal> {
        match spec.environment.filter(|digest| !self.environments.contains_key(digest)) {
            Some(_) => Err(invalid("environment")),
            None => Ok(()),
        }
    }

    fn fresh(&self, spec: &Spec, depends: Vec<Vec<Dependency>>) -> Job {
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
            wait: Wait::until(self.start_time(spec.when)),
            replaced_by: None,
            superseded_by: None,
            version: self.index,
            deadlines_from: self.now.wall,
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

    /// A job with `run_at` waits for a tick even if it is due, so that a wrong clock cannot release it.
    pub(super) fn start_time(&self, when: StartTime) -> Option<NotBefore> {
        match when {
            StartTime::Now | StartTime::Delay(0) | StartTime::RunAt(WallMs(0)) => None,
            StartTime::Delay(ms) => Some(NotBefore::Cluster(self.now.cluster.after(ms))),
            StartTime::RunAt(at) => Some(NotBefore::Wall(at)),
        }
    }
}

pub(super) fn is_aborted(plans: &[Result<Plan, Refusal>], atomic: bool) -> bool {
    atomic && plans.iter().any(Result::is_err)
}

/// Rejects the first field that exceeds a limit (docs/reference/limits.md), or a spec whose total size is too
/// large.
pub(super) fn check(spec: &Spec) -> Result<(), Refusal> {
    bad_field(spec).map(invalid).or(check_size(spec, 0)).map_or(Ok(()), Err)
}

fn bad_field(spec: &Spec) -> Option<&'static str> {
    if !is_queue_name(&spec.queue) {
        return Some("queue");
    }
    invalid_policy(spec).or((spec.ops.is_empty() || spec.ops.len() > 100).then_some("ops")).or(invalid_scheduling(spec))
}

pub(super) fn is_queue_name(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-+/;.$_()".contains(&byte);
    !name.is_empty() && name.len() <= 200 && !name.starts_with('-') && name.bytes().all(allowed)
}
