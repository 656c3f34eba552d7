//! Adds the jobs that finished before feature level 11 to the totals of their groups.

use raftq_types::{ids::JobId, job::Job, limits};

use crate::{
    context::ApplyContext,
    migrate::replay::{group_totals::GROUP_IDLE_MS, requeue},
    rows::{GroupEntry, UpgradeProgress, keys},
};

/// Examines the next chunk of unarchived finished jobs.
pub fn count_old_group_members(context: &mut ApplyContext) {
    let Some(progress @ UpgradeProgress { next: Some(next), .. }) = context.state.upgrade else { return };
    let finished_jobs = context.state.changes.scan_from(context.rows, keys::Ended(next));
    let jobs = finished_jobs.map_first(limits::RETENTION_CHUNK, |_, finished| finished.job);
    jobs.iter().for_each(|job| count(context, job, &progress));
    let next = jobs.get(limits::RETENTION_CHUNK - 1).map(|last| JobId(last.id.0 + 1));
    let next = next.filter(|next| *next <= progress.last_job);
    context.set_upgrade(UpgradeProgress { next, ..progress });
}

fn count(context: &mut ApplyContext, job: &Job, progress: &UpgradeProgress) {
    let Some(spec) = context.spec(job.id) else { return };
    let age_ms = progress.started_at.0.saturating_sub(job.ended_at.time().unwrap_or_default().0);
    for group in &spec.groups {
        let is_current = age_ms < GROUP_IDLE_MS || context.state.dependencies.groups.is_active(group);
        let is_counted = context.read(keys::Group(group.clone(), job.id)) != Some(GroupEntry::Listed);
        if !is_current || is_counted || requeue::replacement_reason(context.view(), job).is_some() {
            continue;
        }
        if context.state.rules().batches {
            context.batches().adopt_uncounted_member(job, &spec, group);
        } else {
            context.count_finished(group, job);
        }
    }
}
