//! Adds the jobs that finished before feature level 11 to the totals of their groups.

use raftq_types::{ids::JobId, job::Job, limits};

use crate::{
    commands::legacy::kick,
    rows::{Row, RowKey, UpgradeProgress},
    step::ApplyContext,
};

/// Examines the next chunk of unarchived finished jobs.
pub fn count_old_group_members(step: &mut ApplyContext) {
    let Some(progress @ UpgradeProgress { next: Some(next), .. }) = step.state.upgrade else { return };
    let mut jobs: Vec<Box<Job>> = Vec::new();
    step.state.changes.scan(step.rows, &RowKey::Ended(next), &mut |_, row| {
        jobs.extend(row.clone().into_finished().map(|finished| finished.job));
        jobs.len() < limits::RETENTION_CHUNK
    });
    jobs.iter().for_each(|job| count(step, job, &progress));
    let next = jobs.get(limits::RETENTION_CHUNK - 1).map(|last| JobId(last.id.0 + 1));
    let next = next.filter(|next| *next <= progress.last_job);
    step.set_upgrade(UpgradeProgress { next, ..progress });
}

fn count(step: &mut ApplyContext, job: &Job, progress: &UpgradeProgress) {
    let Some((spec, _)) = step.spec(job.id) else { return };
    let age_ms = progress.started_at.0.saturating_sub(job.ended_at.time().unwrap_or_default().0);
    for group in &spec.groups {
        let is_current = age_ms < limits::GROUP_IDLE_MS || step.state.dependencies.groups.is_active(group);
        let is_counted = step.read(&RowKey::Group(group.clone(), job.id)) != Some(Row::Mark);
        if !is_current || is_counted || kick::replacement_reason(step, job).is_some() {
            continue;
        }
        match step.state.rules().batches {
            true => step.adopt_uncounted_member(job, &spec, group),
            false => step.count_finished(group, job),
        }
    }
}
