//! Operator commands: requeue, hold, priority, archive, delete and edit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    applied::{CommandResponse, JobBrief},
    command::{Autoarchive, JobEdit},
    ids::{JobId, Priority, WallMs},
    job::{JobRef, Needs, NotBefore, Spec, StartTime, Status, Suspension},
    refusal::Refusal,
};

use super::{
    Dependency, Model,
    attempts::check_size,
    conflicts::without_conflict_options,
    job::{Job, OpStatus},
    rejections::{busy, conflict, invalid},
    submit::check,
    wait::Wait,
};

impl Model {
    /// Jobs that are requeued together run in dependency order, so each job is requeued after its dependencies.
    pub(super) fn requeue_all(&mut self, ids: &[JobId]) -> CommandResponse {
        let together = ids.iter().copied().collect::<BTreeSet<_>>();
        let mut order = Vec::new();
        together.iter().for_each(|id| self.put_behind_awaited(*id, &together, &mut order));
        let CommandResponse::Jobs(results) = self.each(&order, Model::requeue) else {
            panic!("it answers for each job")
        };
        let results: BTreeMap<JobId, _> = order.into_iter().zip(results).collect();
        CommandResponse::Jobs(ids.iter().map(|id| results[id].clone()).collect())
    }

    fn put_behind_awaited(&self, id: JobId, together: &BTreeSet<JobId>, order: &mut Vec<JobId>) {
        if !together.contains(&id) || order.contains(&id) {
            return;
        }
        for dependency in self.jobs.get(&id).into_iter().flat_map(|job| job.depends.iter().flatten()) {
            self.put_behind_awaited(dependency.on, together, order);
        }
        order.push(id);
    }

    /// Requeues a job that is suspended, delayed, failed or canceled, or that has excluded workers. The first unsuccessful
    /// op and all later ops run again. Retries and losses are reset, and attempts are retained. A requeue also
    /// withdraws the hold of a recalled job.
    pub(super) fn requeue(&mut self, id: JobId) -> Result<JobBrief, Refusal> {
        if self.job(id)?.lease_mut().is_some_and(|lease| std::mem::take(&mut lease.hold_after)) {
            self.changed(id);
            return Ok(self.jobs[&id].brief(true));
        }

        let job = &self.jobs[&id];
        let was_final = match job.status() {
            Status::Error | Status::Canceled => true,
            Status::Suspended | Status::Delayed => false,
            Status::Queued if !job.wait.placement.excluded.is_empty() => false,
            _ => return Ok(job.brief(false)),
        };

        // A job that has not failed already shares its key with any newer job.
        let has_lost_key = self.holder_of(job.spec.unique.as_ref()).is_some_and(|holder| holder != id);
        let is_superseded = job.superseded_by.is_some() && !was_final && job.has_failed();
        if job.replaced_by.is_some() || is_superseded || (has_lost_key && (was_final || job.has_failed())) {
            return Err(conflict());
        }
        // The job finished in this request, and its dependents have not been woken yet.
        if was_final && self.ended.contains_key(&id) && self.waits_for(id, &[]).is_some() {
            return Err(busy());
        }
        if was_final && let Some(full) = self.full() {
            return Err(full);
        }
        if self.would_end_again(id) {
            return Err(conflict());
        }
        if was_final {
            self.check_limits(&job.spec, &[])?;
        }

        let depends = self.refreshed_dependencies(id);
        let start = self.start_after_requeue(job);
        let spec = job.spec.clone();
        if was_final || job.has_failed() {
            self.job_mut(id).deadlines_from = self.now.wall;
        }
        if was_final {
            self.create_limits(&spec);
        }

        let job = self.job_mut(id);
        (job.depends, job.archived, job.wait) =
            (depends, false, Wait { start, jitter_ms: job.wait.jitter_ms, ..Wait::default() });
        for op in job.ops.iter_mut().skip_while(|op| op.status == OpStatus::Success) {
            op.status = OpStatus::Queued;
            op.retries_used = 0;
            op.lost = 0;
            op.start_failures = 0;
        }

        self.inputs.exempt_from_deletion.remove(&id);
        self.record_inputs(id, |_| true);
        self.changed(id);
        self.count(id, |counts| counts.requeues += 1);
        Ok(self.jobs[&id].brief(true))
    }

    /// A requeue ends a delay. A suspended job, and a finished job that was never leased, keep a future start time.
    fn start_after_requeue(&self, job: &Job) -> Option<NotBefore> {
        let start = match job.spec.when {
            _ if job.wait.suspension.is_some() => job.wait.start,
            _ if !job.status().is_final() || job.ops.iter().any(|op| op.last.is_some()) => None,
            StartTime::Delay(ms) => Some(NotBefore::Cluster(job.submitted_at.after(ms))),
            StartTime::RunAt(at) => Some(NotBefore::Wall(at)),
            StartTime::Now => None,
        };
        start.filter(|start| match *start {
            NotBefore::Cluster(at) => at > self.now.cluster,
            NotBefore::Wall(at) => at > self.now.wall,
        })
    }

    /// Whether a dependency finished with an unaccepted status. Such a job can be canceled and resubmitted, but not
    /// requeued.
    pub fn would_end_again(&self, id: JobId) -> bool {
        self.refreshed_dependencies(id)[self.jobs[&id].next_op()].iter().any(Dependency::has_failed)
    }

    /// An operator can hold any job that has no lease. A prefetched job is recalled.
    pub(super) fn hold(&mut self, id: JobId, reason: Option<&str>) -> Result<JobBrief, Refusal> {
        let job = self.job(id)?;
        let status = job.status();
        match status {
            Status::Success | Status::Error | Status::Canceled => return Err(Refusal::Finished { status }),
            Status::Running if job.is_prefetched() => {
                let changed = self.recall(id, |lease| &mut lease.hold_after, reason);
                return Ok(self.jobs[&id].brief(changed));
            }
            Status::Reserved | Status::Running | Status::Canceling => {
                let owner = job.leased_op().expect("it has a lease").1.worker.clone();
                return Err(Refusal::Claimed { owner });
            }
            Status::Suspended if job.is_suspended(Suspension::OnHold) => return Ok(job.brief(false)),
            Status::Queued | Status::Delayed | Status::Blocked | Status::Suspended => {}
        }
        job.wait.suspend(Suspension::OnHold);
        self.add_reason(id, reason);
        self.changed(id);
        Ok(self.jobs[&id].brief(true))
    }

    /// Changes the priority of every unfinished op.
    pub(super) fn reprioritize(&mut self, id: JobId, priority: Priority) -> Result<JobBrief, Refusal> {
        let job = self.job(id)?;
        let waits =
            |op: &&mut super::Op| matches!(op.status, OpStatus::Queued | OpStatus::Reserved(_) | OpStatus::Running(_));
        let mut changed = false;
        for op in job.ops.iter_mut().filter(waits) {
            changed |= op.priority != priority;
            op.priority = priority;
        }
        if changed {
            self.changed(id);
        }
        Ok(self.jobs[&id].brief(changed))
    }

    pub(super) fn archive(&mut self, id: JobId) -> Result<JobBrief, Refusal> {
        let job = self.job(id)?;
        let status = job.status();
        if !status.is_final() {
            return Err(Refusal::NotFinal { status });
        }
        let changed = !std::mem::replace(&mut job.archived, true);
        if changed {
            let job = self.jobs.get_mut(&id).expect("the job was found above");
            job.version = self.index;
            job.changed_at = self.now.wall;
        }
        Ok(self.jobs[&id].brief(changed))
    }

    /// Archives one chunk of the jobs that exceed the age, in order of finish time.
    pub(super) fn autoarchive(&mut self, autoarchive: &Autoarchive) -> CommandResponse {
        let now = self.now.wall.0;
        let old = |end: u64| autoarchive.age_ms.is_none_or(|age| end.saturating_add(age) < now);
        let mut eligible: Vec<_> = (self.jobs.values())
            .filter(|job| job.status().is_final() && !job.archived)
            .map(|job| (job.ended_at.expect("the job has ended"), job.id))
            .filter(|(end, _)| old(end.0))
            .collect();
        eligible.sort();

        let behind = |job: &(WallMs, JobId)| autoarchive.after.is_none_or(|after| *job > after);
        let chunk: Vec<_> = eligible.iter().copied().filter(behind).take(autoarchive.limit as usize).collect();
        for (_, id) in &chunk {
            self.archive(*id).expect("the job has ended");
        }

        let left = (eligible.len() - chunk.len()) as u64;
        let next = chunk.last().copied().filter(|_| left > 0 && chunk.len() == autoarchive.limit as usize);
        CommandResponse::Archived { archived: chunk.len() as u64, left, next }
    }

    /// Deletes jobs permanently. Jobs that are deleted together can depend on each other.
    pub(super) fn delete(&mut self, ids: &[JobId]) -> CommandResponse {
        let mut deleted: Vec<JobId> = ids.iter().copied().filter(|id| self.check_deletion(*id).is_ok()).collect();
        while let Some(at) = deleted.iter().position(|id| self.waits_for(*id, &deleted).is_some()) {
            deleted.remove(at);
        }
        self.each(ids, |model, id| {
            let brief = model.check_deletion(id)?;
            match model.waits_for(id, &deleted) {
                Some(by) if !deleted.contains(&id) => Err(Refusal::InUse { by }),
                _ => {
                    model.remove(id);
                    Ok(brief)
                }
            }
        })
    }

    pub(super) fn remove(&mut self, id: JobId) {
        let outcome = self.jobs.remove(&id).map(|job| job.status());
        // Deferred jobs record that the deleted job did not finish as they require. Job 0 never exists.
        for deferred in self.deferred_jobs.values_mut().flatten() {
            for declared in Arc::make_mut(deferred).ops.iter_mut().flat_map(|op| &mut op.depends) {
                if declared.on == JobRef::Id(id)
                    && !(Dependency { on: id, accept: declared.accept, outcome, group: None }).is_met()
                {
                    declared.on = JobRef::Id(JobId(0));
                }
            }
        }
        self.effects.removed.insert(id);
    }

    fn check_deletion(&mut self, id: JobId) -> Result<JobBrief, Refusal> {
        let status = self.job(id)?.status();
        let mut depends =
            self.deferred_jobs.values().flatten().flat_map(|deferred| &deferred.ops).flat_map(|op| &op.depends);
        let is_awaited = !status.is_final() && depends.any(|declared| declared.on == JobRef::Id(id));

        let job = self.job(id)?;
        match job.leased_op() {
            Some(_) if job.status() == Status::Canceling => Err(Refusal::Canceling),
            Some((_, lease)) => Err(Refusal::Claimed { owner: lease.worker.clone() }),
            None if is_awaited => Err(conflict()),
            None => Ok(job.brief(true)),
        }
    }

    /// Edits a job that has no lease. Finished ops and dependencies stay unchanged.
    pub(super) fn edit(&mut self, id: JobId, edit: &JobEdit, names_needs: bool) -> Result<JobBrief, Refusal> {
        let job = self.job(id)?;
        if edit.read_at.is_some_and(|version| version != job.version) {
            return Err(Refusal::Changed { id });
        }
        let spec = edit.spec.clone()?;
        let status = job.status();
        if status.is_final() {
            return Err(Refusal::Finished { status });
        }
        if status == Status::Canceling {
            return Err(Refusal::Canceling);
        }
        if let Some((_, lease)) = job.leased_op() {
            return Err(Refusal::Claimed { owner: lease.worker.clone() });
        }
        let Some(spec) = &spec else { return Ok(job.brief(false)) };

        self.check_edit(id, spec)?;
        self.create_limits(spec);
        self.create_resource_group(spec);
        if spec.policy.start_deadlines_ms != self.jobs[&id].spec.policy.start_deadlines_ms {
            self.job_mut(id).deadlines_from = self.now.wall;
        }

        let job = self.job(id)?;
        let declared_priorities =
            |spec: &Spec| spec.ops.iter().map(|op| op.priority.or(spec.priority).unwrap_or_default()).collect();
        let old: Vec<_> = declared_priorities(&job.spec);
        let new: Vec<_> = declared_priorities(spec);
        for (op, (old, new)) in job.ops.iter_mut().zip(old.into_iter().zip(new)) {
            if op.status == OpStatus::Queued && old != new {
                op.priority = new;
            }
        }

        let requests = |spec: &Spec| (spec.needs, spec.policy.needs_override, spec.ops.clone());
        if names_needs || requests(&job.spec) != requests(spec) || job.spec == *spec {
            job.raised = Needs::default();
        }
        if !job.wait.placement.excluded.is_empty() {
            job.wait.clear_exclusions();
            let at = job.current();
            job.ops[at].start_failures = 0;
        }

        let submitted_by = job.spec.submitted_by.clone();
        let parent = job.spec.parent;
        let tenant = spec.tenant.clone().or(job.spec.tenant.clone());
        let schedule = job.spec.schedule.clone();
        job.spec = Arc::new(Spec { submitted_by, parent, tenant, schedule, ..without_conflict_options(spec) });
        job.evict_log_lines();
        self.changed(id);
        Ok(self.jobs[&id].brief(true))
    }

    pub(super) fn check_edit(&self, id: JobId, new: &Spec) -> Result<(), Refusal> {
        check(new)?;
        self.check_environment(new)?;
        let job = &self.jobs[&id];
        if let Some(refusal) = check_size(new, job.output_bytes()) {
            return Err(refusal);
        }

        if new.ops.len() != job.ops.len() {
            return Err(invalid("ops"));
        }
        for (at, (op, (old, new))) in job.ops.iter().zip(job.spec.ops.iter().zip(&new.ops)).enumerate() {
            if op.status != OpStatus::Queued && old != new {
                return Err(invalid(format!("ops[{at}]")));
            }
            if old.depends != new.depends {
                return Err(invalid(format!("ops[{at}].depends")));
            }
        }

        match self.holder_of(new.unique.as_ref()).filter(|_| new.unique != job.spec.unique) {
            Some(holder) if holder != id => Err(conflict()),
            _ => self.check_limits(new, &[]),
        }
    }
}
