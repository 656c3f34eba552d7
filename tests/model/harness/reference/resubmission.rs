//! Resubmission of a job list (docs/guides/deduplication.md, Unique keys).

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    applied::CommandResponse,
    command::{BatchItem, CancelHow, JobEdit},
    ids::JobId,
    job::{FinalStatuses, JobRef, OnConflict, Spec, Status, Suspension},
    refusal::Refusal,
    spec::derived_key::is_derived,
};

use super::{
    Model,
    dependencies::{Dependency, has_batch_name},
    job::Job,
    plan::Plan,
    submit::{Verdict, is_aborted},
};

type Plans = [Result<Plan, Refusal>];

impl Model {
    pub(super) fn submit_again(&mut self, jobs: &[BatchItem], atomic: bool, earlier: JobId) -> CommandResponse {
        const POLICY: OnConflict = OnConflict::SkipSucceeded;
        let jobs = &*self.separate_tenants(jobs);
        self.if_open(jobs, |model| {
            let lines = model.plan(jobs, POLICY, &[]);
            let outdated = List { model, jobs, plans: &lines, earlier, replaceable: &|_| true }.replaced_or_repeated();
            let plans = model.plan(jobs, POLICY, &outdated);

            let mut updated = Vec::new();
            for plan in plans.iter().filter(|_| !is_aborted(&plans, atomic)) {
                if let Ok(Plan::Existing(spec, id)) = plan
                    && !updated.contains(id)
                {
                    updated.push(*id);
                    model.take_settings(*id, spec);
                }
            }

            let verdicts = model.submit_and_replace(plans, &lines, &outdated, atomic, POLICY);
            let has_options = jobs.iter().flatten().any(|spec| spec.on_conflict.is_some() || spec.unique_until_start);
            let plans = model.plan(jobs, POLICY, &[]);
            if !has_options
                && verdicts.iter().all(Result::is_ok)
                && plans.iter().all(|plan| matches!(plan, Ok(Plan::Existing(..) | Plan::Done(..))))
            {
                let again = List { model, jobs, plans: &plans, earlier, replaceable: &|_| true }.replaced();
                assert_eq!(again, [], "a list that has all its jobs replaces none of them if it is resubmitted");
            }
            verdicts
        })
    }

    /// Submits a list. A failed job cannot take new dependencies, so `retry_failed` replaces such a job.
    pub(super) fn submit_with_retries(
        &mut self,
        jobs: &[BatchItem],
        atomic: bool,
        default: OnConflict,
    ) -> Vec<Verdict> {
        let jobs = &*self.separate_tenants(jobs);
        let lines = self.plan(jobs, default, &[]);
        let is_retried = |job: &Job| {
            let retries = |spec: &Spec| spec.on_conflict == Some(OnConflict::RetryFailed);
            job.is_retried_by(OnConflict::RetryFailed)
                && lines
                    .iter()
                    .any(|line| matches!(line, Ok(Plan::Existing(spec, id)) if *id == job.id && retries(spec)))
        };
        if !self.live().any(is_retried) {
            return self.submit_unless_aborted(lines, atomic, default);
        }
        let outdated =
            List { model: self, jobs, plans: &lines, earlier: JobId(0), replaceable: &is_retried }.replaced();
        let plans = self.plan(jobs, default, &outdated);
        self.submit_and_replace(plans, &lines, &outdated, atomic, default)
    }

    /// Creates the new jobs, and then cancels the outdated jobs whose lines they took.
    fn submit_and_replace(
        &mut self,
        plans: Vec<Result<Plan, Refusal>>,
        lines: &Plans,
        outdated: &[JobId],
        atomic: bool,
        default: OnConflict,
    ) -> Vec<Verdict> {
        let ids = if is_aborted(&plans, atomic) { Vec::new() } else { self.future_ids(&plans) };
        self.inputs.outdated = outdated.to_vec();
        let verdicts = self.submit_unless_aborted(plans, atomic, default);
        lines.iter().zip(ids).for_each(|(line, new)| self.replace_if_outdated(line, new));
        self.inputs.outdated.clear();
        verdicts
    }

    fn replace_if_outdated(&mut self, line: &Result<Plan, Refusal>, new: Option<JobId>) {
        let (Ok(Plan::Existing(spec, id) | Plan::Done(spec, id)), Some(new)) = (line, new) else { return };
        let Some(position) = self.inputs.outdated.iter().position(|other| other == id) else { return };
        self.inputs.outdated.remove(position);

        let successes = self.jobs.values().filter(|job| job.status() == Status::Success);
        self.inputs.forgotten.extend(successes.filter(|job| job.spec.unique == spec.unique).map(|job| job.id));
        if self.jobs[id].status().is_final() {
            return self.set_successor(*id, new);
        }

        self.job_mut(*id).replaced_by = Some(new);
        self.replaced += 1;
        self.hand_over_dependents(*id);
        let reason = format!("its list was given again, and job {new} takes its place");
        self.cancel(*id, CancelHow::AfterOp, Some(&reason)).expect("the job is live");
    }

    /// A replacement waits for the replaced jobs with its key that still have a lease.
    pub(super) fn waits_for_outdated(&self, spec: &Spec) -> Vec<Dependency> {
        let holder = self.holder_of(spec.unique.as_ref()).filter(|id| self.inputs.outdated.contains(id));
        let stopping = self.live_ids(|job| {
            let is_replaced = holder.is_some_and(|id| id == job.id || job.replaced_by.is_some());
            is_replaced && job.spec.unique == spec.unique && job.leased_op().is_some()
        });
        stopping
            .into_iter()
            .map(|on| Dependency { on, accept: FinalStatuses::ANY, outcome: None, group: None })
            .collect()
    }

    fn take_settings(&mut self, id: JobId, line: &Spec) {
        let job = &self.jobs[&id];
        if let Some(spec) = job.with_settings(line).filter(|spec| is_updatable(job) && *spec != *job.spec) {
            let old = job.spec.clone();
            self.edit(id, &JobEdit { spec: Ok(Some(Arc::new(spec))), read_at: None }, false).ok();
            self.check_changed_jobs();
            self.drop_outdated_checkpoint(id, &old);
        }
    }
}

fn is_updatable(job: &Job) -> bool {
    !job.status().is_final()
        && job.leased_op().is_none()
        && !job.is_suspended(Suspension::OnHold)
        && !job.is_unrepeatable()
}

struct List<'a> {
    model: &'a Model,
    jobs: &'a [BatchItem],
    plans: &'a Plans,
    earlier: JobId,
    replaceable: &'a dyn Fn(&Job) -> bool,
}

impl List<'_> {
    /// Returns the accepted lines. If several lines share a key, only the first is included.
    fn lines(&self) -> impl Iterator<Item = (usize, &Arc<Spec>)> {
        let accepted = (0..self.jobs.len()).filter(|at| self.plans[*at].is_ok() && self.first(*at) == *at);
        accepted.filter_map(|at| Some((at, self.jobs[at].as_ref().ok()?)))
    }

    fn first(&self, at: usize) -> usize {
        let key = |at: usize| self.jobs[at].as_ref().ok().filter(|_| self.plans[at].is_ok())?.unique.as_ref();
        (0..at).find(|other| key(at).is_some() && key(*other) == key(at)).unwrap_or(at)
    }

    fn job(&self, at: usize) -> Option<&Job> {
        match self.plans[at] {
            Ok(Plan::Existing(_, id) | Plan::Done(_, id)) => Some(&self.model.jobs[&id]),
            _ => None,
        }
    }

    /// Returns the line that a dependency refers to.
    fn line(&self, at: usize, on: &JobRef) -> Option<usize> {
        let line = match on {
            JobRef::Back(back) => at.checked_sub(*back as usize),
            JobRef::Named(name) => {
                self.jobs.iter().position(|job| job.as_ref().is_ok_and(|spec| has_batch_name(spec, name)))
            }
            JobRef::Id(_) | JobRef::Group(_) => None,
        };
        line.map(|line| self.first(line))
    }

    /// Adds the jobs whose inputs are no longer the same jobs, and everything downstream.
    fn replaced_or_repeated(&self) -> Vec<JobId> {
        let stay = self.staying();
        let mut outdated = self.replaced();
        loop {
            let next = self.lines().filter(|(at, _)| !stay.contains(at)).find_map(|(at, spec)| {
                let job = self.job(at).filter(|job| !outdated.contains(&job.id))?;
                let needs_user =
                    job.status().is_final() || job.is_suspended(Suspension::OnHold) || job.is_unrepeatable();
                let is_written = spec.revision.is_none() && !spec.unique.as_deref().is_some_and(is_derived);
                let has_run = job.status().is_final() || job.leased_op().is_some() || job.current() > 0;
                let can_repeat = (job.status() == Status::Success || !needs_user) && !(is_written && has_run);
                (can_repeat && self.has_other_inputs(at, spec, job, &outdated)).then_some(job.id)
            });
            match next {
                Some(id) => outdated.push(id),
                None => return outdated,
            }
        }
    }

    fn has_other_inputs(&self, at: usize, spec: &Spec, job: &Job, outdated: &[JobId]) -> bool {
        let resolve = |on: &JobRef| match on {
            JobRef::Id(id) => Some(JobRef::Id(self.model.current_job(*id))),
            JobRef::Group(_) => Some(on.clone()),
            _ => self.job(self.line(at, on)?).map(|input| input.id).filter(|id| !outdated.contains(id)).map(JobRef::Id),
        };
        let Some(declared) = spec.awaited().map(resolve).collect::<Option<BTreeSet<_>>>() else { return true };
        let stored: BTreeSet<_> = job.spec.awaited().cloned().collect();
        (spec.revision.is_some() || !declared.is_empty())
            && !declared.contains(&JobRef::Id(job.id))
            && declared != stored
    }

    /// Returns the rejected lines and their dependents.
    fn staying(&self) -> Vec<usize> {
        let mut stay: Vec<usize> = (0..self.jobs.len()).filter(|at| self.plans[*at].is_err()).collect();
        let is_behind = |at, spec: &Spec, stay: &[usize]| {
            spec.awaited().any(|on| self.line(at, on).is_some_and(|line| stay.contains(&line)))
        };
        while let Some((at, _)) = self.lines().find(|(at, spec)| !stay.contains(at) && is_behind(*at, spec, &stay)) {
            stay.push(at);
        }
        stay
    }

    fn replaced(&self) -> Vec<JobId> {
        let stay = self.staying();
        let mut new: Vec<usize> =
            self.lines().map(|(at, _)| at).filter(|at| self.job(*at).is_none() && !stay.contains(at)).collect();

        let goes = |at: usize, spec: &Spec, new: &[usize]| {
            let job = self.job(at).filter(|job| is_updatable(job) && job.current() == 0 && (self.replaceable)(job));
            let is_canceled = |dependency: &Dependency| {
                new.iter().any(|line| self.job(*line).is_some_and(|job| job.id == dependency.on))
            };
            job.is_some_and(|job| {
                spec.awaited().any(|on| self.misses(at, job, on, new))
                    || job.depends.iter().flatten().any(|dependency| {
                        dependency.outcome.is_none()
                            && (is_canceled(dependency) || self.has_stale_failed_dependency(at, spec, dependency))
                    })
            })
        };

        while let Some((at, _)) =
            self.lines().find(|(at, spec)| !stay.contains(at) && !new.contains(at) && goes(*at, spec, &new))
        {
            new.push(at);
        }
        new.into_iter().filter_map(|at| self.job(at)).map(|job| job.id).collect()
    }

    /// Whether a job depends on a failed job, or on a group whose oldest job has failed, although its line no longer
    /// lists that dependency.
    fn has_stale_failed_dependency(&self, at: usize, spec: &Spec, dependency: &Dependency) -> bool {
        let awaited = match &dependency.group {
            Some(group) => self.model.live().find(|job| job.spec.groups.contains(group)),
            None => self.model.jobs.get(&dependency.on),
        };
        let mut declared =
            spec.ops.iter().flat_map(|op| &op.depends).filter(|declared| declared.accept == dependency.accept);
        awaited.is_some_and(Job::has_failed)
            && !declared.any(|declared| match &declared.on {
                JobRef::Id(id) => *id == dependency.on,
                JobRef::Group(group) => dependency.group.as_ref() == Some(group),
                on => self.line(at, on).and_then(|line| self.job(line)).is_some_and(|job| job.id == dependency.on),
            })
    }

    /// Whether a line's job is missing a dependency that the line lists, given that the lines in `new` get new jobs.
    fn misses(&self, at: usize, job: &Job, on: &JobRef, new: &[usize]) -> bool {
        let awaited: Vec<JobId> = job.depends.iter().flatten().map(|dependency| dependency.on).collect();
        let is_other = |id: JobId| id != job.id && !awaited.contains(&id);
        let is_later = |other: &Job| !other.status().is_final() && other.id > job.id;

        match on {
            JobRef::Id(id) if *id <= self.earlier => is_other(*id),
            JobRef::Id(id) if job.has_failed() => is_other(*id) && self.model.waits_for(job.id, &[]).is_none(),
            JobRef::Id(id) => {
                is_other(*id) && awaited.iter().filter_map(|id| self.model.jobs.get(id)).any(Job::has_failed)
            }
            JobRef::Group(group) => {
                let mut before = self.lines().filter(|(line, spec)| *line < at && spec.groups.contains(group));
                let mut members = self.model.live().filter(|other| other.spec.groups.contains(group));
                before.any(|(line, _)| new.contains(&line) || self.job(line).is_some_and(is_later))
                    || members.any(|other| is_later(other) && other.id <= self.earlier)
            }
            JobRef::Back(_) | JobRef::Named(_) => {
                let line = self.line(at, on).expect("the line was accepted");
                new.contains(&line) || self.job(line).is_some_and(|other| is_other(other.id))
            }
        }
    }
}
