//! Plans a batch before applying it. Jobs in a batch can depend on each other, and rejecting a job also rejects its
//! dependents.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    ids::JobId,
    job::{JobRef, OnConflict, Spec},
    refusal::Refusal,
};

use super::{
    Model,
    dependencies::{Target, Targets, has_batch_name},
    rejections::invalid,
    submit::check,
};

type Member = Result<Arc<Spec>, Refusal>;

/// The outcome for an accepted job.
#[derive(Clone, Debug)]
pub enum Plan {
    New(Arc<Spec>, Targets),
    /// A live job has the same unique key.
    Existing(Arc<Spec>, JobId),
    /// An earlier job in the batch has the same unique key and replaces this job.
    Duplicate(Arc<Spec>, usize),
    /// A job with the same unique key has succeeded, and the request allows each key to succeed only once.
    Done(Arc<Spec>, JobId),
}

impl Model {
    /// Runs the checks in order of precedence: the job's fields, cycles, the unique key, capacity, and rejected
    /// dependencies. Jobs in `replaced` release their keys and capacity to new jobs. `default` applies to
    /// the jobs that specify no conflict policy.
    pub(super) fn plan(&self, jobs: &[Member], default: OnConflict, replaced: &[JobId]) -> Vec<Result<Plan, Refusal>> {
        let jobs = &*self.separate_tenants(jobs);
        let mut links: Vec<Result<Targets, Refusal>> = (0..jobs.len()).map(|at| self.link(jobs, at)).collect();
        reject_group_dependencies(&mut links);
        reject_cycles(&mut links);
        let mut plans: Vec<Result<Plan, Refusal>> = Vec::new();
        for (at, link) in links.into_iter().enumerate() {
            let plan = link.and_then(|targets| self.plan_one(&jobs[at], targets, &plans, default, replaced));
            plans.push(plan);
        }
        reject_dependents(&mut plans);
        plans
    }

    fn link(&self, jobs: &[Member], at: usize) -> Result<Targets, Refusal> {
        let spec = jobs[at].as_ref().map_err(Refusal::clone)?;
        check(spec)?;
        self.check_environment(spec)?;
        let taken = |name: &str| jobs[..at].iter().flatten().any(|other| has_batch_name(other, name));
        if spec.batch_name.as_deref().is_some_and(taken) {
            return Err(invalid("as"));
        }
        self.targets(jobs, at)
    }

    fn plan_one(
        &self,
        job: &Member,
        targets: Targets,
        earlier: &[Result<Plan, Refusal>],
        default: OnConflict,
        replaced: &[JobId],
    ) -> Result<Plan, Refusal> {
        let spec = job.clone()?;
        let replaces = |spec: &Spec| self.holder_for(spec, default).is_some_and(|id| replaced.contains(&id));
        let policy = spec.on_conflict.unwrap_or(default);
        let applied: Vec<&Spec> = earlier.iter().flatten().filter_map(applied_spec).collect();
        let holder = self.holder_for(&spec, default).filter(|_| !replaces(&spec));
        let sender = spec.parent.or(self.running_sender(spec.origin));
        if let Some(id) = holder.filter(|id| sender != Some(*id) && self.jobs[id].blocks(&spec, policy)) {
            self.check_same_work(id, &spec, policy)?;
            if policy == OnConflict::Replace {
                self.check_edit(id, &self.jobs[&id].replacement(&spec)?)?;
                self.check_limits(&spec, &applied)?;
            }
            return Ok(Plan::Existing(spec, id));
        }

        let has_key = |plan: &Result<Plan, Refusal>| match plan {
            Ok(Plan::New(other, _)) => spec.unique.is_some() && other.unique == spec.unique,
            Ok(Plan::Existing(..) | Plan::Duplicate(..) | Plan::Done(..)) | Err(_) => false,
        };
        if let Some(first) = earlier.iter().position(has_key) {
            let Ok(Plan::New(other, _)) = &earlier[first] else { panic!("only a new job has a key") };
            self.check_same_tenant_and_kind(other, &spec)?;
            if spec.on_conflict == Some(OnConflict::Replace) {
                check_duplicate(other, &spec)?;
                self.check_limits(&spec, &applied)?;
            }
            return Ok(Plan::Duplicate(spec, first));
        }

        if let Some(id) = self.superseded_by(&spec).filter(|_| holder.is_some()) {
            self.check_same_work(id, &spec, policy)?;
        }

        if policy == OnConflict::SkipSucceeded
            && let Some(id) = self.succeeded_with(spec.unique.as_ref()).or_else(|| self.lost_with(&spec))
            && !replaces(&spec)
            && !replaced.contains(&id)
        {
            self.check_same_work(id, &spec, policy)?;
            return Ok(Plan::Done(spec, id));
        }

        let new =
            earlier.iter().filter(|plan| matches!(plan, Ok(Plan::New(spec, _)) if !replaces(spec))).count() as u64;
        let limit = self.settings.live_jobs_max;
        if self.live().count() as u64 + self.reserved() + new >= limit && !replaces(&spec) {
            return Err(Refusal::QueueFull { limit });
        }
        self.check_limits(&spec, &applied)?;
        Ok(Plan::New(spec, targets))
    }
}

/// Returns the spec of a plan that creates a job or replaces one.
fn applied_spec(plan: &Plan) -> Option<&Spec> {
    match plan {
        Plan::New(spec, _) => Some(spec),
        Plan::Existing(spec, _) | Plan::Duplicate(spec, _) => {
            (spec.on_conflict == Some(OnConflict::Replace)).then_some(&**spec)
        }
        Plan::Done(..) => None,
    }
}

/// A replacement keeps the number of ops, and can repeat only the dependencies that lie outside the batch.
fn check_duplicate(first: &Spec, new: &Spec) -> Result<(), Refusal> {
    let is_outside = new.awaited().all(|on| matches!(on, JobRef::Id(_) | JobRef::Group(_)));
    if first.ops.len() != new.ops.len() {
        Err(invalid("ops"))
    } else if new.awaited().next().is_none() || (is_outside && new.awaited().eq(first.awaited())) {
        Ok(())
    } else {
        Err(invalid("depends"))
    }
}

/// A job that depends on a group cannot be in the same batch as a job that depends on a later job.
fn reject_group_dependencies(links: &mut [Result<Targets, Refusal>]) {
    let mut links_of = links.iter().enumerate().filter_map(|(at, link)| Some((at, link.as_ref().ok()?)));
    if links_of.any(|(at, targets)| members(targets).iter().any(|member| *member > at)) {
        let is_on_group = |link: &&mut Result<Targets, Refusal>| {
            link.as_ref().is_ok_and(|targets| targets.iter().flatten().any(|target| *target == Target::Group))
        };
        links.iter_mut().filter(is_on_group).for_each(|link| *link = Err(invalid("depends")));
    }
}

/// Rejects jobs that form a dependency cycle.
fn reject_cycles(links: &mut [Result<Targets, Refusal>]) {
    let edges: Vec<Vec<usize>> = links.iter().map(|link| link.as_ref().map_or(Vec::new(), members)).collect();
    for at in (0..links.len()).filter(|at| reaches(&edges, *at, *at)) {
        links[at] = Err(invalid("depends"));
    }
}

/// Rejects jobs that depend, directly or indirectly, on a rejected job or on a cycle that a unique key closes.
fn reject_dependents(plans: &mut [Result<Plan, Refusal>]) {
    let edges: Vec<Vec<usize>> = plans.iter().map(waits_for).collect();
    let lost = |at: usize, plans: &[Result<Plan, Refusal>]| {
        plans
            .iter()
            .enumerate()
            .any(|(to, plan)| (to == at || reaches(&edges, at, to)) && (plan.is_err() || reaches(&edges, to, to)))
    };
    let hopeless: Vec<usize> = (0..plans.len()).filter(|at| plans[*at].is_ok() && lost(*at, plans)).collect();
    for at in hopeless {
        plans[at] = Err(invalid("depends"));
    }
}

fn waits_for(plan: &Result<Plan, Refusal>) -> Vec<usize> {
    match plan {
        Ok(Plan::New(_, targets)) => members(targets),
        Ok(Plan::Duplicate(_, first)) => vec![*first],
        Ok(Plan::Existing(..) | Plan::Done(..)) | Err(_) => Vec::new(),
    }
}

fn members(targets: &Targets) -> Vec<usize> {
    let member = |target: &Target| match target {
        Target::Member(at) => Some(*at),
        Target::Job(_) | Target::Group => None,
    };
    targets.iter().flatten().filter_map(member).collect()
}

/// Whether a path of at least one step exists.
fn reaches(edges: &[Vec<usize>], from: usize, to: usize) -> bool {
    let mut visited = BTreeSet::new();
    let mut next = edges[from].clone();
    while let Some(at) = next.pop() {
        if at == to {
            return true;
        }
        if visited.insert(at) {
            next.extend(&edges[at]);
        }
    }
    false
}
