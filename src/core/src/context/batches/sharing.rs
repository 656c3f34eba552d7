//! Keeps a keyed job that several submitters rely on until the last of them is gone. Applies since feature level 15.
//!
//! A key names the same work whoever submits it, so many samples can ask for one reference genome. A job can have any
//! number of owners, and each new revision inherits them all. The job therefore stores only their number, and each owner
//! has a mark for the key.

use std::sync::Arc;

use raftq_types::{ids::JobId, job::Spec};

use super::Batches;
use crate::{
    query::revisions,
    rows::{
        batches::{KeyedAncestor, Lineage, Sharing},
        workflow,
    },
};

impl Batches<'_, '_> {
    /// Call this when the key of a submitted spec has found job `id`.
    pub(super) fn share_job(&mut self, id: JobId, submitted: &Spec) {
        let Some(key) = self.shareable_key(submitted) else { return };
        let Some(first) = self.context.changeable_job(id).map(|job| job.first_of_chain()) else { return };
        let submitter = self.inherited_lineage(submitted.origin).owner;

        // A job that submitted its own key would otherwise keep itself forever.
        if submitter.as_ref().is_some_and(|owner| owner.key == *key) {
            return;
        }

        let lineage = self.context.state.lineage(self.rows, first);
        let Some(mut sharing) = self.earlier_submitters(&lineage, submitter.as_ref(), key) else { return };
        self.add_submitter(&mut sharing, submitter.as_ref(), key);

        if let Some(owner) = submitter.filter(|_| self.follows_owner(submitted.origin)) {
            self.mark_owned(owner.job, id);
        }
        if lineage.sharing != Some(sharing) {
            self.put_lineage(first, Lineage { sharing: Some(sharing), ..lineage });
        }
    }

    /// Gives the submitters of job `id` to the next job with its key. Call this before job `id` loses its places.
    pub fn pass_submitters_to(&mut self, id: JobId, successor: JobId) {
        if !self.rules.descendants_follow_parents {
            return;
        }
        let spec = self.context.spec(successor).expect("each job has a spec");
        let (Some(key), Some(first)) = (self.shareable_key(&spec), self.context.first_of_chain(id)) else { return };

        let earlier = self.context.state.lineage(self.rows, first);
        let lineage = self.context.state.lineage(self.rows, successor);
        let Some(mut sharing) = self.earlier_submitters(&earlier, lineage.owner.as_ref(), key) else { return };

        // A user who has pruned the job no longer asks for it.
        sharing.is_direct &= !self.context.state.is_abandoned(self.rows, id);
        if sharing.owners == 0 && (!sharing.is_direct || lineage.owner.is_none()) {
            return;
        }

        self.note_replaced_owner(id, &earlier, &spec, &lineage);
        self.add_submitter(&mut sharing, lineage.owner.as_ref(), key);
        self.put_lineage(successor, Lineage { sharing: Some(sharing), ..lineage });
    }

    /// Ends an owner's share in the work of job `child`. Returns the job that does this work by now, if nobody else
    /// relies on it.
    pub(super) fn release_share(&mut self, owner: JobId, child: JobId) -> Option<JobId> {
        let spec = self.context.spec(child)?;
        let key = self.shareable_key(&spec)?;
        let share = workflow::share_key(owner, key);
        self.context.read(share)?;
        self.context.state.changes.delete(share);

        let live = self.context.state.job_with_unique_key(key);
        let id = live.or_else(|| revisions::last_finished(&self.context.state.changes, self.rows, key))?;
        let first = self.context.first_of_chain(id)?;
        let lineage = self.context.state.lineage(self.rows, first);

        // If the job was deleted and submitted again, the new job has not counted this owner.
        let mut sharing = lineage.sharing?;
        sharing.owners = sharing.owners.checked_sub(1)?;
        self.put_lineage(first, Lineage { sharing: Some(sharing), ..lineage });

        (sharing.owners == 0 && !sharing.is_direct).then(|| self.context.follow_continuations(id))
    }

    fn shareable_key<'a>(&self, spec: &'a Spec) -> Option<&'a Arc<str>> {
        spec.unique.as_ref().filter(|_| spec.revision.is_some() && self.rules.descendants_follow_parents)
    }

    /// Returns who has submitted a job with this lineage, or `None` if that was only `submitter` or its predecessors.
    fn earlier_submitters(&mut self, job: &Lineage, submitter: Option<&KeyedAncestor>, key: &str) -> Option<Sharing> {
        if job.sharing.is_some() || job.owner_key() == submitter.map(|owner| &*owner.key) {
            return job.sharing;
        }

        let mut sharing = Sharing::default();
        self.add_submitter(&mut sharing, job.owner.as_ref(), key);
        Some(sharing)
    }

    fn add_submitter(&mut self, sharing: &mut Sharing, owner: Option<&KeyedAncestor>, key: &str) {
        let Some(owner) = owner else {
            sharing.is_direct = true;
            return;
        };

        // A replaced owner can submit jobs until it has stopped, and a retried owner submits them twice.
        let share = workflow::share_key(owner.job, key);
        if self.context.state.is_current_owner(self.rows, owner.job) && self.context.read(share).is_none() {
            self.context.state.changes.mark(share);
            sharing.owners += 1;
        }
    }
}
