//! Adds the jobs that were submitted before feature level 11 to the search index.
//!
//! Commands maintain the index for all jobs while the backfill runs. Indexing a job twice is harmless, so commands need
//! not know how far the backfill has progressed.

use raftq_types::{ids::JobId, limits};

use crate::{
    context::ApplyContext,
    rows::{UpgradeProgress, keys},
};

/// Indexes the next chunk of jobs. The scan reads specs, because live, finished and archived jobs all have a spec.
pub fn index_old_jobs(context: &mut ApplyContext) {
    let Some(progress @ UpgradeProgress { next_to_index: Some(next), .. }) = context.state.upgrade else { return };
    let specs = context.state.changes.scan_from(context.rows, keys::Spec(next));
    let names = specs.map_first(limits::RETENTION_CHUNK, |keys::Spec(id), submitted| (id, submitted.spec.name.clone()));
    for (id, name) in &names {
        context.index_name(*id, name.as_deref());
        if context.live_job(*id).is_none()
            && let Some(job) = context.finished_job(*id)
        {
            context.index_finished(&job);
        }
    }

    let next = names.get(limits::RETENTION_CHUNK - 1).map(|(last, _)| JobId(last.0 + 1));
    let next_to_index = next.filter(|next| *next <= progress.last_job);
    context.set_upgrade(UpgradeProgress { next_to_index, ..progress });
}
