//! Resubmission of a job list (docs/guides/deduplication.md, Unique keys).

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::{BatchItem, CancelHow, JobEdit},
    ids::JobId,
    job::{JobRef, Spec},
    refusal::Refusal,
};

use super::{
    Model,
    dependencies::{Latch, says},
    hold::Hold,
    job::{Job, OpStatus},
    plan::Plan,
};

type Plans = [Result<Plan, Refusal>];

const GIVEN_AGAIN: &str = "its list was given again, and job";

impl Job {
    /// A job that was replaced can't be kicked.
    pub fn was_replaced(&self) -> bool {
        self.reasons.last().is_some_and(|reason| reason.text.starts_with(GIVEN_AGAIN))
    }
}

impl Model {
    pub(super) fn submit_again(&mut self, jobs: &[BatchItem], atomic: bool, earlier: JobId) -> CommandResponse {
        let submit = |model: &mut Model| {
            let replaced = List { model, jobs, plans: &model.plan(jobs, true, &[]), earlier }.replaced();
            let plans = model.plan(jobs, true, &replaced);
            let list = List { model, jobs, plans: &plans, earlier };
            let ids = model.future_ids(&plans);
            let holder = |(at, spec): (usize, &Arc<Spec>)| {
                Some((model.holder_of(spec.unique.as_ref())?, spec.clone(), ids[at]?))
            };
            for (id, spec, new) in list.lines().filter_map(holder).collect::<Vec<_>>() {
                let reason = format!("{GIVEN_AGAIN} {new} takes its place");
                match replaced.contains(&id) {
                    true => drop(model.cancel(id, CancelHow::Waiting, Some(&reason))),
                    false => model.take_settings(id, &spec),
                }
                model.bury_stirred();
            }
            let verdicts = model.submit_each(plans, true);
            let plans = model.plan(jobs, true, &[]);
            if plans.iter().all(|plan| matches!(plan, Ok(Plan::Existing(..) | Plan::Done(..)))) {
                let again = List { model, jobs, plans: &plans, earlier }.replaced();
                assert_eq!(again, [], "a list that has all its jobs replaces none of them if it is given once more");
            }
            model.replaced += replaced.len() as u32;
            verdicts
        };
        self.if_open(jobs, |model| model.all_or_each(atomic, submit))
    }

    /// Applies the line's settings to the job. The dependencies, start time, submitter and reasons stay unchanged.
    fn take_settings(&mut self, id: JobId, line: &Spec) {
        let job = &self.jobs[&id];
        let mut spec = Spec::clone(&job.spec);
        let Spec { queue, name, priority, limits, needs, policy, meta, comment, keep_output, environment, .. } =
            line.clone();
        spec = Spec { queue, name, priority, limits, needs, policy, meta, comment, keep_output, environment, ..spec };
        for ((op, new), _) in
            spec.ops.iter_mut().zip(&line.ops).zip(&job.ops).filter(|(_, op)| op.status == OpStatus::Queued)
        {
            (op.kind, op.payload, op.priority) = (new.kind.clone(), new.payload.clone(), new.priority);
        }
        if is_left_to_the_list(job) && line.ops.len() == job.ops.len() && spec != *job.spec {
            self.edit(id, &JobEdit { spec: Ok(Some(Arc::new(spec))), read_at: None }, false).ok();
        }
    }
}

fn is_left_to_the_list(job: &Job) -> bool {
    !job.status().is_final() && job.held().is_none() && job.hold.hold != Hold::Aside && !job.is_in_doubt()
}

struct List<'a> {
    model: &'a Model,
    jobs: &'a [BatchItem],
    plans: &'a Plans,
    earlier: JobId,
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
            JobRef::Named(name) => self.jobs.iter().position(|job| job.as_ref().is_ok_and(|spec| says(spec, name))),
            JobRef::Id(_) | JobRef::Group(_) => None,
        };
        line.map(|line| self.first(line))
    }

    fn replaced(&self) -> Vec<JobId> {
        let mut stay: Vec<usize> = (0..self.jobs.len()).filter(|at| self.plans[*at].is_err()).collect();
        let is_behind = |at, spec: &Spec, stay: &[usize]| {
            spec.awaited().any(|on| self.line(at, on).is_some_and(|line| stay.contains(&line)))
        };
        while let Some((at, _)) = self.lines().find(|(at, spec)| !stay.contains(at) && is_behind(*at, spec, &stay)) {
            stay.push(at);
        }
        let mut new: Vec<usize> =
            self.lines().map(|(at, _)| at).filter(|at| self.job(*at).is_none() && !stay.contains(at)).collect();
        let goes = |at: usize, spec: &Spec, new: &[usize]| {
            let job = self.job(at).filter(|job| is_left_to_the_list(job) && job.current() == 0);
            let is_canceled =
                |latch: &Latch| new.iter().any(|line| self.job(*line).is_some_and(|job| job.id == latch.on));
            job.is_some_and(|job| {
                spec.awaited().any(|on| self.misses(at, job, on, new))
                    || job.depends.iter().flatten().any(|latch| {
                        latch.outcome.is_none() && (is_canceled(latch) || self.waits_in_vain(at, spec, latch))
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
    fn waits_in_vain(&self, at: usize, spec: &Spec, latch: &Latch) -> bool {
        let awaited = match &latch.group {
            Some(group) => self.model.live().find(|job| job.spec.groups.contains(group)),
            None => self.model.jobs.get(&latch.on),
        };
        let mut said = spec.ops.iter().flat_map(|op| &op.depends).filter(|said| said.accept == latch.accept);
        awaited.is_some_and(Job::has_failed)
            && !said.any(|said| match &said.on {
                JobRef::Id(id) => *id == latch.on,
                JobRef::Group(group) => latch.group.as_ref() == Some(group),
                on => self.line(at, on).and_then(|line| self.job(line)).is_some_and(|job| job.id == latch.on),
            })
    }

    /// Whether a line's job is missing a dependency that the line lists, given that the lines in `new` get new jobs.
    fn misses(&self, at: usize, job: &Job, on: &JobRef, new: &[usize]) -> bool {
        let awaited: Vec<JobId> = job.depends.iter().flatten().map(|latch| latch.on).collect();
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
