//! Archives jobs by age, in bounded chunks. An operator can request this explicitly. Ticks also apply the replicated
//! retention policy, which can delete jobs as well.

use raftq_types::{
    applied::CommandResponse,
    command::Autoarchive,
    id_bitmap,
    ids::{JobId, WallMs},
    limits,
};

use crate::{
    commands::{archive, delete},
    rows::RowKey,
    state::ended_index,
    step::{ApplyContext, authorized_job::AuthorizedJob},
};

pub fn autoarchive(step: &mut ApplyContext, wanted: &Autoarchive) -> CommandResponse {
    if let Err(refusal) = limits::check_range("limit", wanted.limit, 1, limits::AUTOARCHIVE_CHUNK) {
        return CommandResponse::Refused(refusal);
    }
    let cutoff = wanted.age_ms.map_or(WallMs(u64::MAX), |age_ms| WallMs(step.wall().0.saturating_sub(age_ms)));
    let chunk = archive_before(step, cutoff, wanted.after, wanted.limit as usize);
    let left = step.state.ended_index.count_finished_before(&step.state.changes, step.rows, cutoff);
    let next = chunk.last().copied().filter(|_| left > 0 && chunk.len() == wanted.limit as usize);
    CommandResponse::Archived { archived: chunk.len() as u64, left, next }
}

fn archive_before(
    step: &mut ApplyContext,
    cutoff: WallMs,
    after: Option<(WallMs, JobId)>,
    limit: usize,
) -> Vec<(WallMs, JobId)> {
    let oldest = step.state.ended_index.oldest_finished();
    let chunk = ended_before(step, (RowKey::EndedAt, oldest), after, cutoff, limit);
    for (_, id) in &chunk {
        archive::move_to_archive(step, AuthorizedJob::system(*id));
    }
    chunk
}

/// Returns the first `limit` jobs in the index that finished before `cutoff` and sort after `after`. The scan starts at
/// `oldest`, because only deleted rows precede that time.
fn ended_before(
    step: &ApplyContext,
    (index, oldest): (fn(WallMs, u64) -> RowKey, WallMs),
    after: Option<(WallMs, JobId)>,
    cutoff: WallMs,
    limit: usize,
) -> Vec<(WallMs, JobId)> {
    let mut chunk = Vec::new();
    let from = after.map_or(index(oldest, 0), |(at, id)| index(at, id_bitmap::span_and_bit(id).0));
    step.state.changes.scan(step.rows, &from, &mut |key, row| {
        let (end, span, bits) = ended_index::decode_index_row(key, row);
        if end < cutoff {
            let jobs = id_bitmap::ids(span, bits).map(|id| (end, id));
            chunk.extend(jobs.filter(|job| after.is_none_or(|after| *job > after)).take(limit - chunk.len()));
        }
        end < cutoff && chunk.len() < limit
    });
    chunk
}

/// Archives and deletes the jobs that are due under the retention policy, at most `chunk` jobs for each action. Chunks
/// are small because retention can wait, whereas the entries after the tick cannot.
pub fn apply_retention_policy(step: &mut ApplyContext, chunk: usize) {
    let chunk = chunk.min(limits::RETENTION_CHUNK);
    let due = step.state.ended_index.next_deadline(&step.state.settings);
    if due.is_none_or(|due| due > step.wall()) {
        return;
    }
    let settings = &step.state.settings;
    let cutoff = |after_ms: Option<u64>| after_ms.and_then(|after_ms| step.wall().0.checked_sub(after_ms).map(WallMs));
    let (archive, delete) = (cutoff(settings.archive_after_ms), cutoff(settings.delete_after_ms));
    if let Some(cutoff) = archive {
        archive_before(step, cutoff, None, chunk);
    }
    if let Some(cutoff) = delete {
        let oldest = step.state.ended_index.oldest_archived();
        for (_, id) in ended_before(step, (RowKey::ArchivedAt, oldest), None, cutoff, chunk) {
            delete::remove(step, AuthorizedJob::system(id));
        }
    }
}
