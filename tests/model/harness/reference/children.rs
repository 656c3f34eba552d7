//! Jobs that a successful op submits, in the same entry as its finish.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    applied::Submitted,
    ids::JobId,
    job::{ChildResult, JobRef, OnConflict, Spec},
    refusal::Refusal,
};

use super::{Model, OpStatus, attempts::last, rejections::invalid};

/// The maximum number of reasons in a spec.
const REASONS_MAX: usize = 100;

type Member = Result<Arc<Spec>, Refusal>;

impl Model {
    /// Each job gets a separate result. With `atomic`, the finish is rejected if any of its jobs is rejected. A job
    /// that finishes as canceled submits nothing.
    pub(super) fn submit_children(
        &mut self,
        parent: JobId,
        op: usize,
        jobs: &[Member],
        atomic: bool,
    ) -> Result<Vec<ChildResult>, Refusal> {
        if jobs.is_empty() || matches!(self.jobs[&parent].ops[op].status, OpStatus::Canceling(..)) {
            return Ok(Vec::new());
        }
        if let Some(drained) = self.drained() {
            return if atomic { Err(drained) } else { Ok(vec![child(Err(drained)); jobs.len()]) };
        }
        let adopted: Vec<Member> =
            jobs.iter().map(|job| job.clone().map(|spec| self.adopt(parent, op, &spec))).collect();
        let verdicts = self.submit_batch(&adopted, atomic);
        let fault =
            verdicts.iter().filter_map(|verdict| verdict.as_ref().err()).find(|fault| **fault != Refusal::Aborted);
        match fault {
            Some(fault) if atomic => Err(fault.clone()),
            _ => Ok(verdicts.into_iter().map(child).collect()),
        }
    }

    /// An invalid job causes the finish to be rejected. While the queue is drained or full, all jobs are deferred.
    pub(super) fn submit_or_defer_children(
        &mut self,
        parent: JobId,
        op: usize,
        jobs: &[Member],
    ) -> Result<Vec<ChildResult>, Refusal> {
        if jobs.is_empty() || matches!(self.jobs[&parent].ops[op].status, OpStatus::Canceling(..)) {
            return Ok(Vec::new());
        }

        let adopted: Vec<Member> =
            jobs.iter().map(|job| job.clone().map(|spec| self.adopt(parent, op, &spec))).collect();
        let plans = self.plan(&adopted, OnConflict::Keep, &[]).into_iter().enumerate();
        let faults: Vec<(usize, Refusal)> = plans.filter_map(|(at, plan)| Some((at, plan.err()?))).collect();
        let full =
            faults.iter().map(|(_, fault)| fault).find(|fault| matches!(fault, Refusal::QueueFull { .. })).cloned();
        let Some(closed) = full.or_else(|| self.drained().filter(|_| faults.is_empty())) else {
            return match faults.into_iter().next() {
                Some((at, fault)) => Err(fault.within(&format!("jobs[{at}]"))),
                None => self.submit_children(parent, op, jobs, false),
            };
        };

        let signed = adopted.into_iter().enumerate().map(|(at, job)| {
            let mut spec = Spec::clone(&*job.map_err(|fault| fault.within(&format!("jobs[{at}]")))?);
            spec.submitted_by = spec.submitted_by.or(Some((&*self.principal).into()));
            Ok(Arc::new(spec))
        });
        let deferred = signed.collect::<Result<Vec<_>, Refusal>>()?;

        let result = match closed {
            Refusal::QueueFull { .. } => ChildResult::AwaitsCapacity,
            _ => ChildResult::AwaitsUndrain,
        };
        let answers = vec![result; deferred.len()];
        self.deferred_jobs.insert((parent, op as u32), deferred);
        Ok(answers)
    }

    /// Submits the deferred jobs of the oldest parent, if the queue is open and has enough capacity.
    pub(super) fn submit_deferred_children(&mut self) {
        let live = self.live().count() as u64;
        let Some((&(parent, op), jobs)) = self.deferred_jobs.first_key_value().filter(|_| self.drained().is_none())
        else {
            return;
        };
        let jobs = jobs.clone();
        let max = self.settings.live_jobs_max;
        // To avoid submitting jobs one at a time, wait until a tenth of the capacity or 256 places are free.
        if live + (jobs.len() as u64).min(256).min((max / 10).max(1)) <= max {
            self.submit_part(parent, op, &jobs, max.saturating_sub(live) as usize);
        }
    }

    /// Submits as many jobs as fit, always choosing the first job that depends on no remaining job. The other jobs stay
    /// deferred. Dependencies on deleted jobs are dropped, and dependents of a rejected job are rejected.
    fn submit_part(&mut self, parent: JobId, op: u32, jobs: &[Arc<Spec>], capacity: usize) {
        let on: Vec<Vec<Option<usize>>> = (0..jobs.len()).map(|at| members_awaited(jobs, at)).collect();
        let mut selected: BTreeSet<usize> = BTreeSet::new();
        while selected.len() < capacity {
            let is_ready =
                |at: &usize| !selected.contains(at) && on[*at].iter().flatten().all(|on| selected.contains(on));
            let Some(at) = (0..jobs.len()).find(is_ready) else { break };
            selected.insert(at);
        }
        if selected.is_empty() {
            // The jobs form a dependency cycle and will be rejected.
            selected = (0..jobs.len()).collect();
        }

        self.deferred_jobs.remove(&(parent, op));
        let others = std::mem::take(&mut self.deferred_jobs);
        let part = selected.iter().map(|at| {
            self.drop_deleted_references(&rewrite_references(&jobs[*at], *at, &on[*at], &selected, &BTreeMap::new()))
        });
        let part: Vec<Member> = part.collect();
        let verdicts = self.submit_batch(&part, false).into_iter().map(child);
        let mut results: BTreeMap<usize, ChildResult> = selected.iter().copied().zip(verdicts).collect();
        self.deferred_jobs = others;

        let next_rejected = |results: &BTreeMap<usize, ChildResult>| {
            let waits = |at: &usize| {
                on[*at].iter().flatten().any(|on| results.get(on).is_some_and(|child| child.id().is_none()))
            };
            (0..jobs.len()).find(|at| !results.contains_key(at) && waits(at))
        };
        while let Some(at) = next_rejected(&results) {
            results.insert(at, child(Err(invalid("depends"))));
        }

        let remaining: BTreeSet<usize> = (0..jobs.len()).filter(|at| !results.contains_key(at)).collect();
        let ids = results.iter().filter_map(|(at, child)| Some((*at, child.id()?))).collect();
        let deferred: Vec<_> =
            remaining.iter().map(|at| rewrite_references(&jobs[*at], *at, &on[*at], &remaining, &ids)).collect();
        if !deferred.is_empty() {
            self.deferred_jobs.insert((parent, op), deferred);
        }

        if let Some(job) = self.jobs.get_mut(&parent) {
            let result = Arc::make_mut(&mut job.ops[op as usize].result);
            let open = result.jobs.iter_mut().filter(|job| job.is_deferred());
            open.enumerate()
                .filter_map(|(at, job)| Some((job, results.get(&at)?)))
                .for_each(|(job, new)| *job = new.clone());
        }
    }

    fn drop_deleted_references(&self, spec: &Spec) -> Member {
        if spec.awaited().any(|on| *on == JobRef::Id(JobId(0))) {
            return Err(invalid("depends"));
        }
        let mut spec = spec.clone();
        for op in &mut spec.ops {
            op.depends.retain(|depends| !matches!(depends.on, JobRef::Id(id) if !self.jobs.contains_key(&id)));
        }
        if self.check_environment(&spec).is_err() {
            spec.environment = None;
        }
        Ok(Arc::new(spec))
    }

    /// Returns how much of the queue's capacity is reserved for deferred jobs.
    pub(super) fn reserved(&self) -> u64 {
        self.deferred_jobs.values().map(|jobs| jobs.len() as u64).sum()
    }

    /// Children inherit the priority of the op that submits them, and the job's reasons, unless they set their own.
    fn adopt(&self, parent: JobId, op: usize, spec: &Arc<Spec>) -> Arc<Spec> {
        let mut spec = Spec::clone(spec);
        let from = &self.jobs[&parent];
        spec.priority = spec.priority.or(Some(from.ops[op].priority));
        if spec.reasons.is_empty() {
            let all: Vec<_> = from.spec.reasons.iter().chain(from.retained_reasons()).cloned().collect();
            spec.reasons = last(&all, REASONS_MAX).to_vec();
            // Retain the newest reasons, up to 1 KiB in total.
            while spec.reasons.iter().map(|reason| reason.text.len()).sum::<usize>() > 1024 {
                spec.reasons.remove(0);
            }
        }
        spec.comment.get_or_insert_with(|| format!("submitted by job {parent}").into());
        spec.parent = Some(parent);
        spec.submitted_by = spec.submitted_by.or(from.spec.submitted_by.clone());
        spec.tenant = spec.tenant.or(from.spec.tenant.clone());
        Arc::new(spec)
    }
}

/// Returns, for each dependency of a job, the job in the same list that it refers to.
fn members_awaited(jobs: &[Arc<Spec>], at: usize) -> Vec<Option<usize>> {
    let depends = jobs[at].ops.iter().flat_map(|op| &op.depends);
    let member = |on: &JobRef| match on {
        JobRef::Back(distance) => at.checked_sub(*distance as usize),
        JobRef::Named(name) => jobs.iter().position(|job| job.batch_name.as_ref() == Some(name)),
        JobRef::Id(_) | JobRef::Group(_) => None,
    };
    // A job that depends on itself is rejected.
    depends.map(|depends| member(&depends.on).filter(|on| *on != at)).collect()
}

/// Rewrites a job for a list that contains only these members, when other jobs of the original list already have IDs.
fn rewrite_references(
    spec: &Spec,
    at: usize,
    on: &[Option<usize>],
    members: &BTreeSet<usize>,
    ids: &BTreeMap<usize, JobId>,
) -> Arc<Spec> {
    let mut spec = spec.clone();
    for (depends, on) in spec.ops.iter_mut().flat_map(|op| &mut op.depends).zip(on) {
        match on {
            Some(on) if ids.contains_key(on) => depends.on = JobRef::Id(ids[on]),
            Some(on) if matches!(depends.on, JobRef::Back(_)) => {
                depends.on = JobRef::Back(members.range(on..&at).count() as u32);
            }
            _ => {}
        }
    }
    Arc::new(spec)
}

/// Converts a response to its form in the parent's result.
fn child(verdict: Result<Submitted, Refusal>) -> ChildResult {
    verdict.map_or_else(|refusal| ChildResult::Rejected(refusal.into()), |job| ChildResult::Submitted(job.id))
}
