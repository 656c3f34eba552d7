//! Replicated settings: drain, pauses, pool, limit groups, policy.

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::{PolicyChange, PoolChange},
    ids::ClusterMs,
    refusal::Refusal,
    settings::Drain,
};

use super::{Model, rejections::invalid};

const POOL_SIZE_MAX: u32 = 10_000;
/// Ten years.
const AGE_MS_MAX: u64 = 10 * 366 * 86_400_000;
const LIVE_JOBS_MAX_MAX: u64 = 1_000_000_000;

impl Model {
    /// A second drain preserves the original principal, reason and time.
    pub(super) fn set_drain(&mut self, drained: bool, reason: Option<Box<str>>) -> CommandResponse {
        if drained != self.drain.drained {
            let by = self.principal.as_ref().into();
            self.effects.settings = true;
            self.drain = Drain { drained, reason, by, since: Some(self.now.wall) };
        }
        CommandResponse::Drain(self.drain.clone())
    }

    pub(super) fn set_pause(&mut self, queue: Option<Arc<str>>, paused: bool) -> CommandResponse {
        let queue = queue.unwrap_or_else(|| Arc::from(""));
        let changed =
            if paused { self.paused.insert(queue, None) != Some(None) } else { self.paused.remove(&queue).is_some() };
        self.effects.settings |= changed;
        CommandResponse::Done
    }

    /// A timed pause never shortens a previous pause.
    pub(super) fn pause_for(&mut self, queue: Option<Arc<str>>, for_ms: u64) -> CommandResponse {
        if !(1..=AGE_MS_MAX).contains(&for_ms) {
            return CommandResponse::Refused(invalid("for_ms"));
        }

        let end = Some(self.now.cluster.after(for_ms));
        let queue = queue.unwrap_or_else(|| Arc::from(""));
        let lasts_longer = |before: &Option<ClusterMs>| before.is_none() || *before >= end;
        if self.paused.get(&queue).is_some_and(lasts_longer) {
            return CommandResponse::Done;
        }

        let before = self.paused.insert(queue, end);
        self.effects.settings |= before != Some(end);
        CommandResponse::Done
    }

    pub(super) fn end_pauses(&mut self) {
        let before = self.paused.len();
        let now = self.now.cluster;
        self.paused.retain(|_, end| end.is_none_or(|end| end > now));
        self.effects.settings |= self.paused.len() < before;
    }

    pub(super) fn forget_queue(&mut self, queue: &Arc<str>) -> CommandResponse {
        let Some(ends) = self.totals.remove(queue) else {
            return CommandResponse::Refused(Refusal::NoQueue { name: (&**queue).into() });
        };
        let forgotten = self.totals.entry("".into()).or_default();
        for (status, count) in ends {
            *forgotten.entry(status).or_default() += count;
        }
        CommandResponse::Done
    }

    pub(super) fn set_pool(&mut self, change: &PoolChange) -> CommandResponse {
        if change.size.is_some_and(|size| size > POOL_SIZE_MAX) {
            return CommandResponse::Refused(invalid("size"));
        }

        let before = self.pool.clone();
        let pool = &mut self.pool;
        pool.active = change.active.unwrap_or(pool.active);
        pool.size = change.size.unwrap_or(pool.size);
        pool.queues = change.queues.clone().unwrap_or_else(|| pool.queues.clone());

        self.effects.settings |= *pool != before;
        CommandResponse::Pool(pool.clone())
    }

    pub(super) fn set_settings(&mut self, change: &PolicyChange) -> CommandResponse {
        if let Some(field) = invalid_field(change) {
            return CommandResponse::Refused(invalid(field));
        }

        self.effects.settings = true;
        let settings = &mut self.settings;
        settings.live_jobs_max = change.live_jobs_max.unwrap_or(settings.live_jobs_max);
        settings.archive_after_ms = change.archive_after_ms.unwrap_or(settings.archive_after_ms);
        settings.delete_after_ms = change.delete_after_ms.unwrap_or(settings.delete_after_ms);
        settings.hold_impossible = change.hold_impossible.unwrap_or(settings.hold_impossible);
        self.pool.timeout_ms = change.pool_timeout_ms.unwrap_or(self.pool.timeout_ms);
        CommandResponse::Done
    }
}

fn invalid_field(change: &PolicyChange) -> Option<&'static str> {
    if change.live_jobs_max.is_some_and(|max| max > LIVE_JOBS_MAX_MAX) {
        return Some("live_jobs_max");
    }
    let ages = [("archive_after_ms", change.archive_after_ms), ("delete_after_ms", change.delete_after_ms)];
    if let Some((field, _)) = ages.into_iter().find(|(_, age)| age.flatten().is_some_and(|ms| ms > AGE_MS_MAX)) {
        return Some(field);
    }
    change.pool_timeout_ms.filter(|ms| !(100..=3_600_000).contains(ms)).map(|_| "pool_timeout_ms")
}
