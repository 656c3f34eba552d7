//! Lists the jobs beyond its own rows that a submission can affect.

use raftq_api::endpoints::{ExistingJob, KeyKind, PlanRequest};
use raftq_core::{
    query::{lineage, revisions},
    rows::{RowReader, batches::read_memberships},
};
use raftq_types::{
    ids::JobId,
    job::{Job, Spec, Status},
};

use super::{Planner, ROWS_PER_LOCK, is_member};
use crate::views::{jobs::read, stepwise::Stepwise};

/// How many jobs of the group one page examines.
const CANDIDATES_PER_PAGE: usize = 2000;
const OWNED_JOBS_COUNTED_MAX: usize = 100_000;

impl Planner<'_> {
    /// Returns a page of the batch's members of one kind, and the ID after which the next page begins.
    /// For a backfill that prunes the group, they include the jobs of the runs that it repeats.
    pub(super) fn list_members(&self, request: &PlanRequest, after: JobId) -> (Vec<ExistingJob>, Option<JobId>) {
        let kind = request.kind.unwrap_or_default();
        let prunes = request.pruned_groups.contains(&self.group);
        let of_slot = prunes
            .then(|| self.view.step(|state, rows| state.members_of_slot(rows, &self.group, &self.table)))
            .flatten();
        let batch = self.table.batch.as_ref().map(|batch| batch.id);
        if batch.is_none() && of_slot.is_none() {
            return (Vec::new(), None);
        }

        let pinned = read::query_and_pin(self.view, |_| ()).rows;
        let ids = of_slot.as_ref().unwrap_or(&self.table.listed).candidates_after(&*pinned, after, CANDIDATES_PER_PAGE);

        let members = self.describe_each(&ids, |rows, job, spec| {
            // A child leaves with its parent. A continuation has a parent too.
            let is_child = spec.parent.is_some() && spec.revision.is_none() && job.chain().is_none();
            !is_child
                && self.is_in_scope(rows, job)
                && KeyKind::of_member(spec.unique.as_deref(), spec.params.is_some()) == Some(kind)
                && (read_memberships(rows, job.id).iter().any(|place| Some(place.batch) == batch && is_member(place))
                    || (of_slot.is_some() && self.is_row_of_earlier_run(rows, job, spec)))
        });
        (members, ids.last().copied().filter(|_| ids.len() == CANDIDATES_PER_PAGE))
    }

    /// Returns the user's live jobs that depend on one of these jobs or, except for a pipeline, on its batch.
    pub(super) fn list_dependents(&self, inputs: &[JobId], kind: KeyKind) -> Vec<ExistingJob> {
        let pinned = read::query_and_pin(self.view, |_| ()).rows;
        let members = inputs.iter().filter(|_| kind != KeyKind::Pipeline);
        let places = members.flat_map(|id| read_memberships(&*pinned, *id));
        let mut batches: Vec<_> = places.filter(|place| place.is_counted()).map(|place| place.batch).collect();
        batches.sort_unstable();
        batches.dedup();

        let mut ids = self.view.select(batches, |state, _, batch| Some(state.readers_of_batch(batch))).concat();
        ids.extend(self.view.select(inputs, |state, _, id| Some(state.readers_of_job(*id))).concat());
        ids.sort_unstable();
        ids.dedup();
        self.describe_each(&ids, |_, job, spec| self.is_own(spec) && job.status() != Status::Canceling)
    }

    /// Returns whether the job has the same keyed owner as the submission.
    fn is_in_scope(&self, rows: &dyn RowReader, job: &Job) -> bool {
        let owner = self.table.lineage.owner_key();
        let lineage = lineage::read(rows, job.first_of_chain());
        match lineage.sharing {
            // Other submitters rely on a shared job.
            Some(sharing) => owner.is_none() && sharing.is_direct,
            None => lineage.owner_key() == owner,
        }
    }

    fn is_row_of_earlier_run(&self, rows: &dyn RowReader, job: &Job, spec: &Spec) -> bool {
        let lineage = lineage::read(rows, job.first_of_chain());
        spec.revision.is_some()
            && self.is_own(spec)
            && lineage.is_repeated_by(&self.table.lineage)
            && !lineage.is_pruned
            && !revisions::is_displaced(job, &read_memberships(rows, job.id))
    }

    /// Counts the jobs that would leave with this job, and how many of them are running.
    pub(super) fn count_owned_jobs(&self, rows: &dyn RowReader, job: &Job) -> (u64, u64) {
        let owned = lineage::owned_jobs(rows, job.first_of_chain(), OWNED_JOBS_COUNTED_MAX);
        if owned.is_empty() {
            return (0, 0);
        }

        let running = self.view.select(&owned, |state, _, id| state.job(*id)?.lease().map(|_| *id));
        (owned.len() as u64, running.len() as u64)
    }

    fn describe_each(
        &self,
        ids: &[JobId],
        is_wanted: impl Fn(&dyn RowReader, &Job, &Spec) -> bool,
    ) -> Vec<ExistingJob> {
        let mut described = Vec::new();
        for chunk in ids.chunks(ROWS_PER_LOCK) {
            let jobs = read::read_jobs(self.view, chunk, &[]);
            for mut details in jobs.value.into_iter().flatten() {
                if let Some(spec) = read::stored_spec(&*jobs.rows, details.job.id)
                    && is_wanted(&*jobs.rows, &details.job, &spec)
                    && self.is_visible(&*jobs.rows, &mut details)
                {
                    described.push(self.describe(&*jobs.rows, &details.job, &spec));
                }
            }
        }
        described
    }
}
