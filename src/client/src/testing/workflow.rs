//! The steps and signals of the test cluster's jobs (docs/reference/workflows.md).

use std::{
    collections::{BTreeSet, VecDeque},
    mem,
    sync::Arc,
};

use raftq_api::{
    ChildRecord, ErrorBody, JobId, OnFailure, SignalRequest, Spec, StepPage, StepRecord, StepSpec, StepStatus,
    StepType, SubmitOutcome, SubmitRequest, WallMs, decode,
};
use raftq_types::error_code::ErrorCode;

use super::queue::{Job, Queue};
use crate::JobStatus;

const STEPS_MAX: usize = 10_000;

#[derive(Clone, Default)]
pub(super) struct Workflow {
    steps: Vec<Step>,
    signals: VecDeque<SignalRequest>,
    signal_keys: BTreeSet<Box<str>>,
    runs: u64,
    outcomes: u64,
    /// A wait has ended since the last grant.
    has_news: bool,
    pub is_suspended: bool,
    pub failed_steps: Vec<Arc<str>>,
    /// Set when the job's parent has ended.
    orphaned: Option<OrphanAction>,
}

#[derive(Clone)]
struct Step {
    record: StepRecord,
    children: Vec<Child>,
}

#[derive(Clone)]
struct Child {
    record: ChildRecord,
    /// Whether the step created the job.
    is_owned: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum OrphanAction {
    CancelNow,
    CancelAfterRun,
}

impl Workflow {
    pub fn has_steps(&self) -> bool {
        !self.steps.is_empty()
    }

    pub fn begin_run(&mut self) {
        self.runs += 1;
        self.has_news = false;
        self.failed_steps.clear();
    }

    /// Returns all steps of a grant as one page.
    pub fn replay(&self) -> Option<StepPage> {
        let steps = self.steps.iter().filter(|step| !step.record.status.is_void());
        let children = steps.clone().filter(|step| step.record.order.is_some()).flat_map(|step| &step.children);
        self.has_steps().then(|| StepPage {
            steps: steps.map(|step| step.record.clone()).collect(),
            children: children.map(|child| child.record.clone()).collect(),
            ..StepPage::default()
        })
    }

    pub fn suspend(&mut self) {
        self.is_suspended = !self.has_news && self.open_waits().next().is_some();
    }

    pub fn reopen_failed_steps(&mut self) {
        let names = mem::take(&mut self.failed_steps);
        for Step { record, .. } in &mut self.steps {
            if record.status.is_failure() && names.contains(&record.name) {
                record.status = StepStatus::Reopened;
                record.order = None;
            }
        }
    }

    fn open_waits(&self) -> impl Iterator<Item = &Step> {
        self.steps.iter().filter(|step| step.record.status == StepStatus::Waiting)
    }

    /// A wait that ends during a run is ordered after all steps that the run records.
    fn decide(&mut self, position: usize, status: StepStatus) {
        let record = &mut self.steps[position].record;
        let is_wait = record.step_type != StepType::Run;
        self.outcomes += 1;
        record.status = status;
        record.order = Some(((2 * self.runs + u64::from(is_wait)) << 32) + self.outcomes);
        if is_wait {
            self.has_news = true;
            self.is_suspended = false;
        }
    }

    /// Returns the outcome of an open wait, if it has one now.
    fn resolve(&mut self, position: usize, now_ms: u64) -> Option<StepStatus> {
        let Step { record, children } = &mut self.steps[position];
        let is_due = record.until.is_some_and(|until| until.0 <= now_ms);
        if record.step_type == StepType::Children {
            let statuses: Option<Vec<_>> = children.iter().map(|child| child.record.status.as_ref()).collect();
            let has_failed = statuses?.into_iter().any(|status| *status != raftq_api::JobStatus::Success);
            return Some(if has_failed { StepStatus::Error } else { StepStatus::Success });
        }
        if record.step_type == StepType::Sleep {
            return is_due.then_some(StepStatus::Success);
        }
        let Some(oldest) = self.signals.iter().position(|signal| Some(&signal.name) == record.signal.as_ref()) else {
            return is_due.then_some(StepStatus::Timeout);
        };
        record.result = self.signals.remove(oldest)?.value;
        Some(StepStatus::Success)
    }
}

impl Queue {
    pub(super) fn send_signal(&mut self, id: JobId, signal: SignalRequest) -> Result<(), ErrorBody> {
        signal.clone().into_queue()?;
        let job = self.job(id)?;
        if signal.key.as_ref().is_some_and(|key| job.workflow.signal_keys.contains(key)) {
            return Ok(());
        }
        if job.is_finished() {
            return Err(ErrorBody::new(ErrorCode::Finished.as_str(), "the job has already finished"));
        }
        job.workflow.signal_keys.extend(signal.key.clone());
        job.workflow.signals.push_back(signal);
        Ok(())
    }

    /// Records all steps or none.
    pub(super) fn record_steps(&mut self, id: JobId, steps: Vec<StepSpec>) -> Result<(), ErrorBody> {
        let has_children = steps.iter().any(|step| !step.jobs.is_empty());
        let job = self.job(id)?;
        if has_children && job.is_ending() {
            return Err(ErrorBody::new(ErrorCode::Canceling.as_str(), "the job is being canceled"));
        }
        if job.workflow.steps.len() + steps.len() > STEPS_MAX {
            return Err(ErrorBody::new(
                ErrorCode::TooLarge.as_str(),
                format!("a job can have at most {STEPS_MAX} steps"),
            ));
        }
        let original = has_children.then(|| self.jobs.clone());
        let result = steps.into_iter().try_for_each(|step| self.record_step(id, step));
        if let Some(original) = original.filter(|_| result.is_err()) {
            self.jobs = original;
        }
        result
    }

    /// Ends the waits and the orphans that are due. Returns whether a job's status might have changed.
    pub(super) fn settle_workflows(&mut self) -> bool {
        let mut has_changed = false;
        for index in 0..self.jobs.len() {
            has_changed |= self.jobs[index].cancel_if_orphaned();
            let steps = &self.jobs[index].workflow.steps;
            let mut open: Vec<usize> =
                (0..steps.len()).filter(|at| steps[*at].record.status == StepStatus::Waiting).collect();
            // One advance of the clock can pass several deadlines.
            open.sort_by_key(|at| steps[*at].record.until.map(|until| until.0).filter(|until| *until <= self.now_ms));
            for position in open {
                has_changed |= self.settle_wait(index, position);
            }
        }
        has_changed
    }

    fn settle_wait(&mut self, index: usize, position: usize) -> bool {
        let status = self.jobs[index].status;
        let mut children = mem::take(&mut self.jobs[index].workflow.steps[position].children);
        let has_ended = self.jobs[index].is_finished();
        for child in children.iter_mut().filter(|child| child.record.status.is_none()) {
            let job = &mut self.jobs[child.record.id.0 as usize - 1];
            child.copy_outcome(job);
            if has_ended && child.is_owned && child.record.status.is_none() {
                let is_killed = status == JobStatus::Canceled;
                job.workflow.orphaned =
                    Some(if is_killed { OrphanAction::CancelNow } else { OrphanAction::CancelAfterRun });
            }
        }

        let workflow = &mut self.jobs[index].workflow;
        workflow.steps[position].children = children;
        if has_ended {
            workflow.steps[position].record.status = StepStatus::Canceled;
            workflow.is_suspended = false;
            return true;
        }
        let outcome = workflow.resolve(position, self.now_ms);
        outcome.inspect(|status| workflow.decide(position, *status)).is_some()
    }

    fn record_step(&mut self, id: JobId, spec: StepSpec) -> Result<(), ErrorBody> {
        let now_ms = self.now_ms;
        let count = (spec.step_type == StepType::Children).then_some(spec.jobs.len() as u32);
        let steps = &self.job(id)?.workflow.steps;
        let position = steps.iter().position(|step| step.record.name == spec.name).unwrap_or(steps.len());
        let old = steps.get(position).cloned();
        match &old {
            Some(Step { record, .. }) if (record.step_type, record.children) != (spec.step_type, count) => {
                return Err(ErrorBody::new(
                    ErrorCode::Conflict.as_str(),
                    "the step's type or number of children has changed",
                ));
            }
            Some(Step { record, .. }) if !record.status.is_void() => return Ok(()),
            _ => {}
        }

        let until = match &old {
            Some(Step { record, .. }) if record.status == StepStatus::Canceled => record.until,
            _ => spec.ms.or(spec.timeout_ms).map(|ms| WallMs(now_ms.saturating_add(ms))),
        };
        let children = match old {
            Some(old) => old.children.into_iter().map(|child| self.retry_child(child)).collect(),
            None => self.submit_children(id, &spec)?,
        };

        let StepSpec { name, step_type, result, error, signal, .. } = spec;
        let status = if error.is_some() { StepStatus::Error } else { StepStatus::Success };
        let signal = (step_type == StepType::Signal).then(|| signal.unwrap_or_else(|| Arc::clone(&name)));
        let record =
            StepRecord { name, step_type, result, error, children: count, signal, until, ..StepRecord::default() };

        let job = self.job(id)?;
        job.failures = 0;
        match job.workflow.steps.get_mut(position) {
            Some(step) => *step = Step { record, children },
            None => job.workflow.steps.push(Step { record, children }),
        }
        if step_type == StepType::Run {
            job.workflow.decide(position, status);
        }
        Ok(())
    }

    fn submit_children(&mut self, parent: JobId, step: &StepSpec) -> Result<Vec<Child>, ErrorBody> {
        let Spec { tenant, priority, .. } = &self.job(parent)?.spec.clone();
        let mut request = SubmitRequest::default();
        for json in &step.jobs {
            let mut spec = self.warnings.drop_extras(decode(json.get().as_bytes())?);
            spec.on_failure.get_or_insert(OnFailure::Error);
            (spec.tenant, spec.priority) = (spec.tenant.or_else(|| tenant.clone()), spec.priority.or(*priority));
            request.jobs.push(spec);
        }

        let mut children = Vec::new();
        for (index, submitted) in (0..).zip(self.submit(&request)) {
            let (id, outcome) = submitted?;
            if self.waits_for(id, parent) {
                return Err(ErrorBody::new(ErrorCode::Invalid.as_str(), "a child cannot wait for its parent"));
            }
            let is_owned = outcome == SubmitOutcome::Created;
            let record = ChildRecord { step: Arc::clone(&step.name), index, id, ..ChildRecord::default() };
            children.push(Child { record, is_owned });
        }
        Ok(children)
    }

    fn retry_child(&mut self, child: Child) -> Child {
        let ChildRecord { step, index, id, status, .. } = child.record.clone();
        if status == Some(raftq_api::JobStatus::Success) {
            return child;
        }
        let job = &mut self.jobs[id.0 as usize - 1];
        if child.is_owned && job.has_outcome() {
            job.kick();
        }
        job.workflow.orphaned = None;
        Child { record: ChildRecord { step, index, id, ..ChildRecord::default() }, ..child }
    }

    fn waits_for(&self, id: JobId, target: JobId) -> bool {
        let mut visited = BTreeSet::new();
        let mut unvisited = vec![id];
        while let Some(id) = unvisited.pop() {
            let job = &self.jobs[id.0 as usize - 1];
            if !job.is_finished() && visited.insert(id) {
                let children = job.workflow.open_waits().flat_map(|step| &step.children);
                unvisited.extend(children.map(|child| child.record.id).chain(job.awaited_jobs()));
            }
        }
        visited.contains(&target)
    }
}

impl Job {
    /// Returns whether the job is canceled as soon as its lease ends.
    pub(super) fn is_ending(&self) -> bool {
        self.status == JobStatus::Canceling || self.workflow.orphaned.is_some()
    }

    pub(super) fn has_outcome(&self) -> bool {
        self.is_finished() || self.awaits_retry()
    }

    fn cancel_if_orphaned(&mut self) -> bool {
        let is_unclaimed = self.lease.is_none();
        let due = self.workflow.orphaned.take_if(|action| is_unclaimed || *action == OrphanAction::CancelNow);
        due.is_some() && self.cancel().is_ok()
    }
}

impl Child {
    fn copy_outcome(&mut self, job: &Job) {
        if !job.has_outcome() {
            return;
        }
        let record = &mut self.record;
        let status = if job.awaits_retry() { JobStatus::Error } else { job.status };
        record.status = Some(status.to_string().as_str().into());
        match status {
            JobStatus::Success => record.result = job.result.clone(),
            JobStatus::Error => (record.fail_reason, record.error) = (job.fail_reason.clone(), job.error.clone()),
            _ => {}
        }
    }
}
