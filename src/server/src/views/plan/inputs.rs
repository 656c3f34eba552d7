//! Finds the rows that run again because of their inputs, by asking the function that a submission uses.

use std::sync::Arc;

use raftq_api::{
    endpoints::{KeyKind, PlanRequest, ReplaceReason, RowAction, RowVersion},
    revision_digest,
};
use raftq_core::{DryRun, query::resubmitted_list::LineOutcome};
use raftq_types::{
    command::BatchItem,
    job::{JobRef, KIND_EXEC, OpSpec, Origin, Payload, Spec},
};

use super::{ComparedRow, Planner, ROWS_PER_LOCK};
use crate::views::stepwise::Stepwise;

impl Planner<'_> {
    pub(super) fn compare_inputs(&self, request: &PlanRequest, rows: &mut [ComparedRow]) {
        let is_pruned = |group: &Arc<str>| request.pruned_groups.contains(group);
        for (version, row) in request.rows.iter().zip(rows.iter_mut()) {
            // A job that is still waiting never receives the members that leave.
            let loses_input =
                version.depends.iter().any(|depends| matches!(&depends.on, JobRef::Group(on) if is_pruned(on)));
            if row.plan.former_groups.iter().any(is_pruned) {
                row.replace(ReplaceReason::Groups);
            } else if loses_input && row.plan.repeatable && !row.is_blocked {
                row.replace(ReplaceReason::Inputs);
            }
        }

        // The rows of a table cannot refer to each other, so the lock can be released between them.
        let is_linked = request.kind != Some(KeyKind::Table) && request.rows.iter().any(|row| !row.depends.is_empty());
        let size = if is_linked { rows.len() } else { ROWS_PER_LOCK };
        for (versions, rows) in request.rows.chunks(size).zip(rows.chunks_mut(size)) {
            if rows.iter().any(|row| row.has_inputs) {
                self.replace_outdated(&request.changed_groups, versions, rows);
            }
        }
    }

    fn replace_outdated(&self, changed_groups: &[Arc<str>], versions: &[RowVersion], rows: &mut [ComparedRow]) {
        // A new job at the start of the list stands for the earlier changes.
        let earlier = RowVersion { groups: changed_groups.to_vec(), ..RowVersion::default() };
        let jobs: Vec<BatchItem> = std::iter::once(&earlier).chain(versions).map(|row| self.outline(row)).collect();
        let lines: Vec<LineOutcome> =
            std::iter::once(LineOutcome::New).chain(rows.iter().map(ComparedRow::outcome)).collect();

        let user = &self.submitter.user;
        let outdated = self.view.step(|state, stored| DryRun::outdated_jobs(state, stored, user, &jobs, &lines));
        for row in rows.iter_mut().filter(|row| row.plan.id.is_some_and(|id| outdated.contains(&id))) {
            row.replace(ReplaceReason::Inputs);
        }
    }

    /// Returns a spec with only the fields that decide whether a job's inputs have changed.
    fn outline(&self, version: &RowVersion) -> BatchItem {
        let mut op = OpSpec::new(KIND_EXEC, Payload::Text("".into()));
        op.depends = version.depends.iter().cloned().map(Into::into).collect();

        Ok(Arc::new(Spec {
            unique: Some(version.key.clone()),
            revision: version.revision.as_deref().map(revision_digest),
            groups: version.groups.iter().cloned().collect(),
            batch_name: version.name.clone(),
            origin: self.submitter.sender.map(Origin::RunningJob),
            ..Spec::of_ops(vec![op])
        }))
    }
}

impl ComparedRow {
    fn outcome(&self) -> LineOutcome {
        self.plan.id.filter(|_| self.plan.action != RowAction::Replace).map_or(LineOutcome::New, LineOutcome::Job)
    }

    fn replace(&mut self, reason: ReplaceReason) {
        self.plan.action = RowAction::Replace;
        self.plan.reason.get_or_insert(reason);
    }
}
