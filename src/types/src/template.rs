//! Builds a new job from its spec and its submission time.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    command::EntryClocks,
    ids::{Index, JobId, OptionalWallMs},
    job::{Job, JobExtras, JobShape, LossHistory, Needs, NotBefore, Op, RunPolicy, Spec, StartTime, WaitState},
};

/// The entry that submitted a job, which is stored with the job's spec.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubmittedAt {
    pub index: Index,
    pub clocks: EntryClocks,
}

impl SubmittedAt {
    /// Builds the job as submitted. Dependencies are stored separately.
    ///
    /// Stored jobs are reconstructed with this function. Any change must preserve the result for existing specs, or
    /// members that run different versions would diverge.
    pub fn build_job(self, id: JobId, spec: &Spec) -> Job {
        self.build_job_from_template(id, spec, &JobTemplate::from_spec(spec))
    }

    /// Builds the job as submitted, reusing an existing template.
    pub fn build_job_from_template(self, id: JobId, spec: &Spec, template: &JobTemplate) -> Job {
        let wall = self.clocks.wall;
        let ops = spec.ops.iter().map(|op| {
            let priority = op.priority.or(spec.priority).unwrap_or_default();
            Op::new(op.kind.clone(), priority)
        });

        Job {
            id,
            shape: Arc::clone(&template.shape),
            policy: Arc::clone(&template.policy),
            wait: WaitState::until(self.not_before(spec.when)),
            ops: ops.collect(),
            received_at: wall,
            started_at: OptionalWallMs::NONE,
            ended_at: OptionalWallMs::NONE,
            changed_at: wall,
            version: self.index,
            extras: extras(spec),
            spec_bytes: u32::try_from(spec.bytes()).expect("the size of a spec was checked"),
            archived: false,
        }
    }

    /// Returns the earliest start time of a job that is submitted in this entry, if that time is in the future.
    pub fn not_before(self, when: StartTime) -> Option<NotBefore> {
        let EntryClocks { cluster, wall } = self.clocks;
        match when {
            StartTime::Delay(delay_ms) if delay_ms > 0 => Some(NotBefore::Cluster(cluster.after(delay_ms))),
            StartTime::RunAt(at) if at > wall => Some(NotBefore::Wall(at)),
            StartTime::Now | StartTime::Delay(_) | StartTime::RunAt(_) => None,
        }
    }
}

fn extras(spec: &Spec) -> Option<Box<JobExtras>> {
    let unique = spec.unique.clone()?;
    Some(Box::new(JobExtras { unique: Some(unique), ..JobExtras::default() }))
}

/// The part of a new job that many specs share, and the spec fields from which it was derived.
#[derive(Clone, Debug)]
pub struct JobTemplate {
    limits: Vec<(Arc<str>, Option<u32>)>,
    needs: Option<Needs>,
    pub shape: Arc<JobShape>,
    pub policy: Arc<RunPolicy>,
}

impl JobTemplate {
    pub fn from_spec(spec: &Spec) -> Self {
        let shape = Arc::new(shape(spec));
        let policy = Arc::new(spec.policy.clone());
        Self { limits: spec.limits.clone(), needs: spec.needs, shape, policy }
    }

    /// Returns whether this template matches `spec`.
    pub fn matches(&self, spec: &Spec) -> bool {
        self.shape.queue == spec.queue
            && self.limits == spec.limits
            && self.needs == spec.needs
            && self.shape.resources == spec.resources
            && self.shape.tenant == spec.tenant
            && *self.policy == spec.policy
    }
}

fn shape(spec: &Spec) -> JobShape {
    JobShape {
        queue: spec.queue.clone(),
        limits: spec.limits.iter().map(|(name, _)| name.clone()).collect(),
        needs: spec.needs.unwrap_or_default(),
        needs_override: spec.policy.needs_override,
        resource_group: spec.policy.resource_group.clone(),
        ram_floor_mb: 0,
        time_floor_s: 0,
        resources: spec.resources.clone(),
        tenant: spec.tenant.clone(),
        loss_history: LossHistory::Clean,
        has_steps: false,
        failed_on: None,
        needs_outcome_worker: false,
        needs_undo_worker: false,
    }
}
