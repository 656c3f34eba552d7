//! Predicts the effect of a retention policy.

use raftq_core::rows::FinishedPlace;
use raftq_raft::StateView;
use raftq_types::ids::{JobId, WallMs};

use super::{jobs::read::read_finished_job, stepwise::Stepwise};

const JOBS_PER_STEP: usize = 256;

/// Counts the jobs that a policy with these ages would delete now, if no unfinished job needed them. `None` means never.
pub fn count_deletable(view: &StateView, now: WallMs, archive_ms: Option<u64>, delete_ms: Option<u64>) -> u64 {
    let cutoff = |age_ms: Option<u64>| WallMs(age_ms.map_or(0, |age_ms| now.0.saturating_sub(age_ms)));
    count_before(view, FinishedPlace::Archived, cutoff(delete_ms))
        + count_before(view, FinishedPlace::Unarchived, cutoff(delete_ms).min(cutoff(archive_ms)))
}

fn count_before(view: &StateView, place: FinishedPlace, cutoff: WallMs) -> u64 {
    let has_overrides =
        view.step(|state, _| state.queue_retention().all().values().any(|queue| queue.settings.deletion.is_some()));

    let mut count = 0;
    let mut after = None;
    view.repeat(|state, rows| {
        let jobs = state.oldest_finished_jobs(rows, place, after, cutoff, JOBS_PER_STEP);
        after = Some(*jobs.last()?);

        let has_own_age = |id: JobId| {
            read_finished_job(rows, id)
                .is_some_and(|parts| state.queue_retention().overrides_deletion(&parts.job.shape.queue))
        };
        count += jobs.iter().filter(|(_, id)| !(has_overrides && has_own_age(*id))).count() as u64;
        Some(())
    });
    count
}
