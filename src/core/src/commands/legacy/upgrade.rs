//! Adds the jobs that finished before feature level 11 to the totals of their groups.

use raftq_types::{ids::JobId, job::Job, limits};

use crate::{
    commands::legacy::kick,
    context::ApplyContext,
    rows::{Row, RowKey, UpgradeProgress},
};

/// Examines the next chunk of unarchived finished jobs.
pub fn count_old_group_members(context: &mut ApplyContext) {
    let Some(progress @ UpgradeProgress { next: Some(next), .. }) = context.state.upgrade else { return };
    let mut jobs: Vec<Box<Job>> = Vec::new();
    context.state.changes.scan(context.rows, &RowKey::Ended(next), &mut |_, row| {
        jobs.extend(row.clone().into_finished().map(|finished| finished.job));
        jobs.len() < limits::RETENTION_CHUNK
    });
    jobs.iter().for_each(|job| count(context, job, &progress));
    let next = jobs.get(limits::RETENTION_CHUNK - 1).map(|last| JobId(last.id.0 + 1));
    let next = next.filter(|next| *next <= progress.last_job);
    context.set_upgrade(UpgradeProgress { next, ..progress });
}

fn count(context: &mut ApplyContext, job: &Job, progress: &UpgradeProgress) {
    let Some((spec, _)) = context.spec(job.id) else { return };
    let age_ms = progress.started_at.0.saturating_sub(job.ended_at.time().unwrap_or_default().0);
    for group in &spec.groups {
        let is_current = age_ms < limits::GROUP_IDLE_MS || context.state.dependencies.groups.is_active(group);
        let is_counted = context.read(&RowKey::Group(group.clone(), job.id)) != Some(Row::Mark);
        if !is_current || is_counted || kick::replacement_reason(context, job).is_some() {
            continue;
        }
        match context.state.rules().batches {
            true => context.adopt_uncounted_member(job, &spec, group),
            false => context.count_finished(group, job),
        }
    }
}
