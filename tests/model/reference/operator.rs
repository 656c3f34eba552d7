//! Operator commands: kick, bury, priority, archive, delete and edit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    applied::{CommandResponse, JobBrief},
    command::{Autoarchive, JobEdit},
    ids::{JobId, Priority, WallMs},
    job::{JobRef, Needs, Spec, StartTime, Status},
    refusal::Refusal,
};

use super::{
    Latch, Model,
    attempts::too_heavy,
    hold::Hold,
    job::{Lasting, OpStatus},
    submit::check,
};

impl Model {
    /// Jobs that are kicked together run in dependency order, so each job is kicked after its dependencies.
    pub(super) fn kick_all(&mut self, ids: &[JobId]) -> CommandResponse {
        if !self.level.rules().retry_in_dependency_order {
            return self.each(ids, Model::kick);
        }
        let (together, mut order) = (ids.iter().copied().collect::<BTreeSet<_>>(), Vec::new());
        together.iter().for_each(|id| self.put_behind_awaited(*id, &together, &mut order));
        let CommandResponse::Jobs(results) = self.each(&order, Model::kick) else { panic!("it answers for each job") };
        let results: BTreeMap<JobId, _> = order.into_iter().zip(results).collect();
        CommandResponse::Jobs(ids.iter().map(|id| results[id].clone()).collect())
    }

    fn put_behind_awaited(&self, id: JobId, together: &BTreeSet<JobId>, order: &mut Vec<JobId>) {
        if !together.contains(&id) || order.contains(&id) {
            return;
        }
        for latch in self.jobs.get(&id).into_iter().flat_map(|job| job.depends.iter().flatten()) {
            self.put_behind_awaited(latch.on, together, order);
        }
        order.push(id);
    }

    /// Queues a job immediately. Successful ops remain, and the first unsuccessful op and all later ops run again.
    /// Retries and losses are reset, and attempts are retained. A job that is not buried, delayed, failed or canceled
    /// is skipped.
    pub(super) fn kick(&mut self, id: JobId) -> Result<JobBrief, Refusal> {
        let today = self.level.rules().retry_in_dependency_order;
        let job = self.job(id)?;
        let kickable = matches!(job.status(), Status::Buried | Status::Delayed | Status::Error | Status::Canceled);
        if !kickable || (job.archived && !today) {
            return Ok(job.brief(false));
        }
        let (was_final, unique) = (job.status().is_final(), job.spec.unique.clone());
        let was_replaced = job.was_replaced();
        if was_replaced || self.holder_of(unique.as_ref()).is_some_and(|holder| holder != id) {
            return Err(Refusal::Conflict { message: "".into() });
        }
        // The job finished in this request, and its dependents have not been woken yet.
        if was_final && self.ended.contains_key(&id) && self.waits_for(id, &[]).is_some() {
            return Err(Refusal::Busy { message: "".into() });
        }
        if was_final && let Some(full) = self.full() {
            return Err(full);
        }
        if today {
            if self.would_end_again(id) {
                return Err(Refusal::Conflict { message: "".into() });
            }
            let depends = self.known_anew(id);
            let job = self.job(id)?;
            (job.depends, job.archived) = (depends, false);
        }
        if was_final && self.level.rules().unused_groups_are_evicted {
            let spec = Arc::clone(&self.jobs[&id].spec);
            self.create_limits(&spec);
        }
        let (keeps_time, now) = (was_final && self.level.rules().revival_keeps_start_time, self.now);
        let job = self.job(id)?;
        for op in job.ops.iter_mut().skip_while(|op| op.status == OpStatus::Success) {
            op.status = OpStatus::Queued;
            op.retries_used = 0;
            op.lost = 0;
            op.start_failures = 0;
        }
        let planned = match job.spec.when {
            StartTime::Delay(ms) if job.submitted_at.after(ms) > now.cluster => {
                Hold::Delayed(job.submitted_at.after(ms))
            }
            StartTime::RunAt(at) if at > now.wall => Hold::RunAt(at),
            _ => Hold::None,
        };
        let waits = keeps_time && job.ops.iter().all(|op| op.last.is_none());
        job.hold = Lasting::exactly(if waits { planned } else { Hold::None });
        self.changed(id);
        self.count(id, |counts| counts.kicks += 1);
        if was_final && !today {
            self.reopen_dependencies(id);
        }
        self.settle(id);
        Ok(self.jobs[&id].brief(true))
    }

    /// Whether a dependency finished with an unaccepted status. Such a job can be canceled and resubmitted, but not
    /// kicked.
    pub fn would_end_again(&self, id: JobId) -> bool {
        let fails = |latch: &Latch| latch.outcome.is_some() && !latch.is_met();
        self.known_anew(id)[self.jobs[&id].next_op()].iter().any(fails)
    }

    /// An operator can bury any job that has no lease.
    pub(super) fn bury(&mut self, id: JobId, reason: Option<&str>) -> Result<JobBrief, Refusal> {
        // A job that was put on hold is distinguished from a failed job.
        let put_aside = if self.level.rules().holds { Hold::Aside } else { Hold::Buried };
        let takes_failed = self.level.rules().failed_jobs_can_be_held;
        let job = self.job(id)?;
        let status = job.status();
        match status {
            Status::Success | Status::Error | Status::Canceled => return Err(Refusal::Finished { status }),
            Status::Reserved | Status::Running | Status::Canceling => {
                let owner = job.held().expect("it has a lease").1.worker.clone();
                return Err(Refusal::Claimed { owner });
            }
            Status::Buried if takes_failed && job.has_failed() => {}
            Status::Buried if job.hold.hold != Hold::Unserved => return Ok(job.brief(false)),
            Status::Queued | Status::Delayed | Status::Blocked | Status::Buried => {}
        }
        job.hold = Lasting::exactly(put_aside);
        self.add_reason(id, reason);
        self.changed(id);
        Ok(self.jobs[&id].brief(true))
    }

    /// Changes the priority of every unfinished op.
    pub(super) fn reprioritize(&mut self, id: JobId, priority: Priority) -> Result<JobBrief, Refusal> {
        let today = self.level.rules().priority_applies_to_running_ops;
        let job = self.job(id)?;
        let waits = |op: &&mut super::job::Op| match op.status {
            OpStatus::Queued | OpStatus::Reserved(_) => true,
            OpStatus::Running(_) => today,
            _ => false,
        };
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
            let job = self.jobs.get_mut(&id).expect("it was found");
            (job.version, job.changed_at) = (self.index, self.now.wall);
        }
        Ok(self.jobs[&id].brief(changed))
    }

    /// Archives one chunk of the jobs that exceed the age, in order of finish time.
    pub(super) fn autoarchive(&mut self, which: &Autoarchive) -> CommandResponse {
        let now = self.now.wall.0;
        let old = |end: u64| which.age_ms.is_none_or(|age| end.saturating_add(age) < now);
        let mut eligible: Vec<_> = (self.jobs.values())
            .filter(|job| job.status().is_final() && !job.archived)
            .map(|job| (job.ended_at.expect("the job has ended"), job.id))
            .filter(|(end, _)| old(end.0))
            .collect();
        eligible.sort();
        let behind = |job: &(WallMs, JobId)| which.after.is_none_or(|after| *job > after);
        let chunk: Vec<_> = eligible.iter().copied().filter(behind).take(which.limit as usize).collect();
        for (_, id) in &chunk {
            self.archive(*id).expect("the job has ended");
        }
        let left = (eligible.len() - chunk.len()) as u64;
        let next = chunk.last().copied().filter(|_| left > 0 && chunk.len() == which.limit as usize);
        CommandResponse::Archived { archived: chunk.len() as u64, left, next }
    }

    /// Deletes jobs permanently. Jobs that are deleted together can depend on each other.
    pub(super) fn delete(&mut self, ids: &[JobId]) -> CommandResponse {
        let mut going: Vec<JobId> = ids.iter().copied().filter(|id| self.may_go(*id).is_ok()).collect();
        while let Some(at) = going.iter().position(|id| self.waits_for(*id, &going).is_some()) {
            going.remove(at);
        }
        self.each(ids, |model, id| {
            let brief = model.may_go(id)?;
            match model.waits_for(id, &going) {
                Some(by) if !going.contains(&id) => Err(Refusal::InUse { by }),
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
        for kept in
            self.kept_jobs.values_mut().flatten().filter(|_| self.level.rules().deferred_dependencies_are_protected)
        {
            for said in Arc::make_mut(kept).ops.iter_mut().flat_map(|op| &mut op.depends) {
                if said.on == JobRef::Id(id) && !(Latch { on: id, accept: said.accept, outcome, group: None }).is_met()
                {
                    said.on = JobRef::Id(JobId(0));
                }
            }
        }
        self.effects.removed.insert(id);
    }

    fn may_go(&mut self, id: JobId) -> Result<JobBrief, Refusal> {
        let status = self.job(id)?.status();
        let mut depends = self.kept_jobs.values().flatten().flat_map(|kept| &kept.ops).flat_map(|op| &op.depends);
        let is_awaited = !status.is_final() && depends.any(|said| said.on == JobRef::Id(id));
        let is_awaited = is_awaited && self.level.rules().deferred_dependencies_are_protected;
        let job = self.job(id)?;
        match job.held() {
            Some(_) if job.status() == Status::Canceling => Err(Refusal::Canceling),
            Some((_, lease)) => Err(Refusal::Claimed { owner: lease.worker.clone() }),
            None if is_awaited => Err(Refusal::Conflict { message: "".into() }),
            None => Ok(job.brief(true)),
        }
    }

    /// Edits a job that has no lease. Finished ops and dependencies stay unchanged.
    pub(super) fn edit(&mut self, id: JobId, edit: &JobEdit, names_needs: bool) -> Result<JobBrief, Refusal> {
        let job = self.job(id)?;
        if edit.read_at.is_some_and(|version| version != job.version) {
            return Err(Refusal::Changed { id });
        }
        let (spec, status) = (edit.spec.clone()?, job.status());
        if status.is_final() {
            return Err(Refusal::Finished { status });
        }
        if status == Status::Canceling {
            return Err(Refusal::Canceling);
        }
        if let Some((_, lease)) = job.held() {
            return Err(Refusal::Claimed { owner: lease.worker.clone() });
        }
        let Some(spec) = &spec else { return Ok(job.brief(false)) };
        let (today, mends) = (self.level.rules().raised_needs_have_ceiling, self.level.rules().edit_clears_exclusions);
        let repeats_needs = self.level.rules().repeated_needs_reset_floors;
        self.check_edit(id, spec)?;
        self.create_limits(spec);
        self.know_group(spec);
        let job = self.job(id)?;
        let written =
            |spec: &Spec| spec.ops.iter().map(|op| op.priority.or(spec.priority).unwrap_or_default()).collect();
        let (old, new): (Vec<_>, Vec<_>) = (written(&job.spec), written(spec));
        for (op, (old, new)) in job.ops.iter_mut().zip(old.into_iter().zip(new)) {
            if op.status == OpStatus::Queued && old != new {
                op.priority = new;
            }
        }
        let asked = |spec: &Spec| (spec.needs, spec.policy.needs_override, spec.ops.clone());
        if names_needs || today && asked(&job.spec) != asked(spec) || repeats_needs && job.spec == *spec {
            job.raised = Needs::default();
        }
        if mends && matches!(job.hold.hold, Hold::Elsewhere(_)) {
            job.hold = Lasting::exactly(Hold::None);
            let at = job.current();
            job.ops[at].start_failures = 0;
        }
        let (submitted_by, parent) = (job.spec.submitted_by.clone(), job.spec.parent);
        job.spec = Arc::new(Spec { submitted_by, parent, ..Spec::clone(spec) });
        job.shed();
        self.changed(id);
        Ok(self.jobs[&id].brief(true))
    }

    fn check_edit(&self, id: JobId, new: &Spec) -> Result<(), Refusal> {
        check(new)?;
        self.check_environment(new)?;
        let job = &self.jobs[&id];
        if let Some(refusal) = too_heavy(new, job.output_bytes()) {
            return Err(refusal);
        }
        if new.ops.len() != job.ops.len() {
            return Err(Refusal::invalid("ops", ""));
        }
        for (at, (op, (old, new))) in job.ops.iter().zip(job.spec.ops.iter().zip(&new.ops)).enumerate() {
            if op.status != OpStatus::Queued && old != new {
                return Err(Refusal::invalid(format!("ops[{at}]"), ""));
            }
            if old.depends != new.depends {
                return Err(Refusal::invalid(format!("ops[{at}].depends"), ""));
            }
        }
        match self.holder_of(new.unique.as_ref()).filter(|_| new.unique != job.spec.unique) {
            Some(holder) if holder != id => Err(Refusal::Conflict { message: "".into() }),
            _ => Ok(()),
        }
    }
}
