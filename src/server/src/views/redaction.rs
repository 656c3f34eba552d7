//! Redacts parts of the jobs that a reader can access: the values of other users' variables, which are often secrets,
//! and dependencies that the reader cannot access.

use std::{collections::BTreeSet, sync::Arc};

use raftq_api::{Field, JobParts, WaitCause, hide_values};
use raftq_core::{
    query::successors,
    rows::{RowReader, TypedRows, keys},
};
use raftq_types::{ids::JobId, job::Job};

use super::{jobs::read, read_scope::ReadScope};

/// The redaction rules for one reader. Values are visible to the job's submitter, to the user whose worker holds the
/// job, to operators, and to all clients while tokens are not required.
#[derive(Clone, Debug, Default)]
pub struct Redaction {
    /// The user who is reading. `None` means that all values are visible.
    pub user: Option<Arc<str>>,
    /// The job whose credential is reading. It sees the values of no other job.
    pub job: Option<JobId>,
    pub scope: Option<ReadScope>,
}

impl Redaction {
    /// Reads the rows that these fields need, and redacts the data that this user cannot see.
    pub fn load_and_redact(&self, rows: &dyn RowReader, parts: &mut JobParts, fields: &[Field]) {
        read::load_fields(rows, parts, fields);
        parts.latest_continuation = successors::latest_continuation(rows, &parts.job);
        self.redact_blockers(rows, parts);

        // No other field shows the input of a command.
        if self.user.is_none() || !fields.contains(&Field::Ops) {
            return;
        }
        let id = parts.job.id;
        let is_held = parts.job.lease().is_some();
        let is_other_job = self.job.is_some_and(|own| own != id);
        if let Some(spec) = &mut parts.spec
            && (is_other_job
                || (self.applies_to(spec.submitted_by.as_deref()) && !(is_held && self.is_lease_holder(rows, id))))
        {
            hide_values(spec);
        }
    }

    /// Hides the job's dependencies that the token cannot access.
    pub fn redact_blockers(&self, rows: &dyn RowReader, parts: &mut JobParts) {
        let Some(scope) = &self.scope else { return };
        let mut hidden = BTreeSet::new();
        parts.blocked_by.retain(|blocker| {
            let is_visible = blocker.queue.as_ref().is_some_and(|queue| scope.includes_job(rows, blocker.id, queue));
            if !is_visible {
                hidden.insert(blocker.id.0);
            }
            is_visible
        });

        for reason in &mut parts.wait_reasons {
            if matches!(reason.cause, WaitCause::Dependency { job } if hidden.contains(&job)) {
                *reason = WaitCause::HiddenDependency.into();
            }
        }
    }

    pub fn is_job_visible(&self, rows: &dyn RowReader, job: &Job) -> bool {
        self.scope.as_ref().is_none_or(|scope| scope.includes_job(rows, job.id, &job.shape.queue))
    }

    /// Returns whether values in jobs submitted by `owner` are hidden from this user.
    pub fn applies_to(&self, owner: Option<&str>) -> bool {
        self.user.as_deref().is_some_and(|user| owner != Some(user))
    }

    fn is_lease_holder(&self, rows: &dyn RowReader, id: JobId) -> bool {
        rows.read(keys::HeldBy(id)).is_some_and(|holder| self.user.as_deref() == Some(&*holder))
    }
}
