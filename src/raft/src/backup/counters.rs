//! Chooses where the log index, job IDs and lease IDs of a restored or recovered cluster start.

use std::time::Duration;

use raftq_core::RestorePoint;
use raftq_types::ids::{Index, JobId, LeaseId, NUMBER_LIMIT, WallMs};
use tokio::time::{Instant, sleep_until};

use crate::backup::restore::{RestoreError, RestoreOptions};

/// IDs jump by at least this much.
const ID_JUMP_MIN: u64 = 1_000_000_000;
/// IDs also jump by this much per millisecond since the backup was taken, because no cluster issues a million IDs per
/// second. A second restore of the same backup therefore starts above every ID that the first restored cluster issued.
const ID_JUMP_PER_MS: u64 = 1_000;
/// The range of an additional random jump, which separates restores whose clocks show the same time.
const ID_JUMP_JITTER: u64 = JITTER_MS * ID_JUMP_PER_MS;
/// How far the random jump can run ahead of the clock.
const JITTER_MS: u64 = 250;
/// A jump must stay below half of the limit of 2^53, so that the other half remains available.
const ID_JUMP_MAX: u64 = NUMBER_LIMIT / 2;

/// The last numbers that the old cluster is known to have issued.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HighWaterMarks {
    pub index: u64,
    /// When the entry at `index` was proposed.
    pub wall: WallMs,
    pub last_job: JobId,
    pub last_lease: LeaseId,
}

/// The counters of a new cluster, which can be slightly ahead of the clock.
pub(crate) struct InitialCounters {
    pub restoration: RestorePoint,
    jitter_ends: Instant,
}

impl InitialCounters {
    pub fn choose(marks: HighWaterMarks, options: RestoreOptions, now: WallMs) -> Result<Self, RestoreError> {
        let restoration = choose_initial_counters(marks, options, now)?;
        Ok(Self { restoration, jitter_ends: Instant::now() + Duration::from_millis(JITTER_MS) })
    }

    /// Until the clock has caught up with the random jump, another cluster from the same data could draw lower numbers.
    pub async fn wait_for_clock(&self) {
        sleep_until(self.jitter_ends).await;
    }
}

/// Chooses the initial counters of the new cluster. They exceed every number that the old cluster, or a cluster
/// previously restored from the same backup, can have issued.
fn choose_initial_counters(
    marks: HighWaterMarks,
    options: RestoreOptions,
    now: WallMs,
) -> Result<RestorePoint, RestoreError> {
    let age_ms = now.0.saturating_sub(marks.wall.0);
    let beyond =
        |last| jump_past(last, age_ms, rand::random_range(0..ID_JUMP_JITTER)).ok_or(RestoreError::IdsExhausted);
    let last_job = match options.after_job {
        None => JobId(beyond(marks.last_job.0)?),
        Some(given) if given < marks.last_job => {
            return Err(RestoreError::AfterJob { given, last: marks.last_job });
        }
        Some(given) if given.0 >= ID_JUMP_MAX => return Err(RestoreError::IdsExhausted),
        Some(given) => given,
    };
    let index = Index(beyond(marks.index)?);
    let last_lease = LeaseId(beyond(marks.last_lease.0)?);
    Ok(RestorePoint { index, wall: now.max(marks.wall), last_job, last_lease, paused: options.paused })
}

fn jump_past(last: u64, age_ms: u64, spread: u64) -> Option<u64> {
    let given_since = age_ms.checked_mul(ID_JUMP_PER_MS)?;
    last.checked_add(given_since)?.checked_add(ID_JUMP_MIN + spread).filter(|beyond| *beyond < ID_JUMP_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_skips_numbers_issued_since_backup() {
        const DAY_MS: u64 = 24 * 3600 * 1000;
        for (last, age_ms, expect) in [
            (0, 0, Some(1_000_000_000)),
            (41, 1_000, Some(1_001_000_041)),
            (5_000_000_000, DAY_MS, Some(92_400_000_000)),
            (0, 365 * DAY_MS, Some(31_537_000_000_000)),
            (ID_JUMP_MAX - 1, 0, None),
            (0, u64::MAX, None),
        ] {
            assert_eq!(jump_past(last, age_ms, 0), expect, "{last} after {age_ms} ms");
            assert_eq!(jump_past(last, age_ms, 7), expect.map(|beyond| beyond + 7));
        }
    }

    #[test]
    fn restores_of_one_backup_start_at_different_numbers() {
        const TAKEN: u64 = 1_700_000_000_000;
        let marks = HighWaterMarks { index: 70, wall: WallMs(TAKEN), last_job: JobId(50), last_lease: LeaseId(60) };
        let options = RestoreOptions { after_job: None, paused: false, tokens: Some(true) };
        let numbers = |now| {
            let RestorePoint { index, last_job, last_lease, .. } =
                choose_initial_counters(marks, options, WallMs(now)).unwrap();
            [index.0, last_job.0, last_lease.0]
        };

        let first = numbers(TAKEN + 9);
        let second = numbers(TAKEN + 9);
        let later = numbers(TAKEN + 9 + 250);

        let all: std::collections::BTreeSet<_> = [first, second].into_iter().flatten().collect();
        assert!(all.len() >= 5, "{all:?}");
        assert!(first.iter().zip(later).all(|(first, later)| *first < later), "{first:?} {later:?}");

        // Setting the clock back does not repeat numbers either.
        assert_ne!(numbers(TAKEN - 1), numbers(TAKEN - 1_000));
    }
}
