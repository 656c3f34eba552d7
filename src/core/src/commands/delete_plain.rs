//! Deletes [plain jobs](crate::context::plain_jobs) by span. One job of the span is read as a sample, and the search index
//! reveals which others have the same queue and status.

use std::collections::BTreeMap;

use raftq_types::ids::{JobId, WallMs};

use crate::{
    commands::delete,
    context::ApplyContext,
    rows::{FinishedPlace, JobSpan},
};

/// Each sample is a point read. If a span mixes more queues and statuses than this, a scan reads the rest for less.
const SAMPLES_MAX: usize = 4;

/// The due jobs of one span, as a bitmap for each finish time.
type BitsByEnd = BTreeMap<WallMs, u64>;

/// Deletes those of the plain jobs that match a sample, and returns their sorted IDs.
pub fn delete_among(context: &mut ApplyContext, place: FinishedPlace, plain: &[(WallMs, JobId)]) -> Vec<JobId> {
    let mut spans: BTreeMap<u64, BitsByEnd> = BTreeMap::new();
    for &(end, id) in plain {
        let job = JobSpan::from(id);
        *spans.entry(job.span).or_default().entry(end).or_default() |= job.bits;
    }
    let ids: Vec<JobId> =
        spans.iter().flat_map(|(span, ends)| unindex_span(context, place, *span, ends).ids()).collect();
    context.batches().delete_jobs(&ids, []);
    context.state.changes.drop_jobs(&ids);
    ids
}

/// Returns the jobs that were removed from the indexes.
fn unindex_span(context: &mut ApplyContext, place: FinishedPlace, span: u64, ends: &BitsByEnd) -> JobSpan {
    let plain = JobSpan { span, bits: ends.values().fold(0, |all, bits| all | bits) };
    let mut remaining = plain;
    let mut removed = JobSpan { span, bits: 0 };
    for _ in 0..SAMPLES_MAX {
        let Some(first) = remaining.ids().next() else { break };
        let sample = context.read(place.key_of(first)).expect("an indexed job has a row").job;
        let similar = context.jobs_indexed_like(&sample, remaining);
        remaining.bits &= !similar.bits;

        // The queue's own retention may not have indexed its older jobs yet.
        if context.state.retention.overrides_deletion(&sample.shape.queue) {
            continue;
        }

        for (end, bits) in ends.iter().filter(|(_, bits)| *bits & similar.bits != 0) {
            delete::unindex(context, &sample, *end, JobSpan { span, bits: bits & similar.bits });
        }
        similar.ids().for_each(|id| delete::announce(context, &sample, id));
        removed.bits |= similar.bits;
    }
    removed
}
