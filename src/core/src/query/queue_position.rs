//! How many jobs go before a ready one, and which of its needs no worker can meet. `raftq why` shows both.

use std::fmt;

use raftq_types::{
    command::Free,
    ids::JobId,
    job::{Job, Needs, Status},
    needs::Has,
};

use crate::{query::offers, state::State};

/// How many jobs go first, counted up to [`AHEAD_MAX`]: behind a million jobs nobody needs the exact number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ahead {
    pub count: usize,
    /// There may be more.
    pub is_cut: bool,
}

/// The largest number that is counted.
const AHEAD_MAX: usize = 1_000;
/// How many shapes are looked at. A queue in which each job has its own needs has as many shapes as jobs.
const SHAPES_MAX: usize = 1_000;

impl fmt::Display for Ahead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.is_cut, self.count) {
            (true, count) => write!(f, "more than {count} jobs of its queue go first"),
            (false, 1) => f.write_str("1 job of its queue goes first"),
            (false, count) => write!(f, "{count} jobs of its queue go first"),
        }
    }
}

/// A need that no known worker can meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortfall {
    need: Need,
    asked: u64,
    /// What the largest worker has.
    most: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    CoresMilli,
    RamMb,
    DiskMb,
    TimeS,
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { need, asked, most } = self;
        match need {
            Need::CoresMilli => {
                write!(f, "it needs {} cores; the largest worker has {}", cores(*asked), cores(*most))
            }
            Need::RamMb => write!(f, "it needs {} of memory; the largest worker has {}", size(*asked), size(*most)),
            Need::DiskMb => write!(f, "it needs {} of disk; the largest worker has {}", size(*asked), size(*most)),
            Need::TimeS => write!(f, "it needs {asked} s of time; the worker that stays longest has {most} s"),
        }
    }
}

/// `64`, `1.5`.
fn cores(milli: u64) -> String {
    let (whole, part) = (milli / 1000, milli % 1000);
    if part == 0 { whole.to_string() } else { format!("{whole}.{part:03}").trim_end_matches('0').to_owned() }
}

/// `900 GB`, `1.5 GB`, `500 MB`.
fn size(mb: u64) -> String {
    match mb {
        0..1024 => format!("{mb} MB"),
        _ if mb.is_multiple_of(1024) || mb >= 10_240 => format!("{} GB", (mb + 512) / 1024),
        _ => format!("{}.{} GB", mb / 1024, mb % 1024 * 10 / 1024),
    }
}

impl State {
    /// How many ready jobs of its queue are more urgent than this one. Jobs that a limit holds back, or that no worker
    /// can take, do not count.
    pub fn ahead(&self, job: &Job) -> Ahead {
        let mut count = 0;
        for (looked, ((kind, shape, _), jobs)) in self.indexes.ready(&job.shape.queue).enumerate() {
            if looked == SHAPES_MAX {
                return Ahead { count, is_cut: true };
            }
            let is_at_a_limit = shape.limits.iter().any(|name| self.places(name) == Some(0));
            if is_at_a_limit || offers::is_impossible(self, kind, shape) {
                continue;
            }
            let before = jobs.iter().take_while(|other| *other < (job.priority(), job.id));
            count += before.take(AHEAD_MAX + 1 - count).count();
            if count > AHEAD_MAX {
                return Ahead { count: AHEAD_MAX, is_cut: true };
            }
        }
        Ahead { count, is_cut: false }
    }

    /// The size of the pool, if it takes such jobs and has no slot left.
    pub fn full_pool(&self, job: &Job) -> Option<u32> {
        let is_full = self.pool_running() >= self.pool.size as usize;
        let takes_it = self.pool.active && offers::is_for_pool(self, &job.current_op().kind, &job.shape);
        (is_full && takes_it).then_some(self.pool.size)
    }

    /// The needs of a queued or buried job that no worker can meet. Empty if each need alone could be met, but no
    /// worker meets all.
    pub fn shortfalls(&self, id: JobId) -> Vec<Shortfall> {
        let waits = |job: &&Job| matches!(job.status(), Status::Queued | Status::Buried);
        let Some(job) = self.job(id).filter(waits) else { return Vec::new() };
        let by_pool = self.pool.active && offers::is_for_pool(self, &job.current_op().kind, &job.shape);
        let free: Option<Vec<&Free>> = offers::for_shape(self, &job.current_op().kind, &job.shape, by_pool)
            .map(|offer| offer.resources.as_ref())
            .collect();
        // A worker that does not say what it has might have anything.
        let Some(free) = free.filter(|free| !free.is_empty()) else { return Vec::new() };
        let needs = self.needs(&job.shape);
        let short = NEEDS.into_iter().filter_map(|(need, asked, has)| {
            let most: Option<Vec<u64>> = free.iter().map(|free| has(free)).collect();
            let (asked, most) = (asked(&needs), most?.into_iter().max()?);
            (asked > most).then_some(Shortfall { need, asked, most })
        });
        short.collect()
    }
}

type Asked = fn(&Needs) -> u64;

const NEEDS: [(Need, Asked, Has); 4] = [
    (Need::CoresMilli, |needs| needs.cores_milli.into(), |free| free.cores_milli),
    (Need::RamMb, |needs| needs.ram_mb, |free| free.ram_mb),
    (Need::DiskMb, |needs| needs.disk_mb, |free| free.disk_mb),
    (Need::TimeS, |needs| needs.time_s, |free| free.time_s),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_told_in_words() {
        for (count, is_cut, text) in [
            (1, false, "1 job of its queue goes first"),
            (40, false, "40 jobs of its queue go first"),
            (1000, true, "more than 1000 jobs of its queue go first"),
        ] {
            assert_eq!(Ahead { count, is_cut }.to_string(), text);
        }
        let cores = Shortfall { need: Need::CoresMilli, asked: 64_000, most: 1_500 };
        assert_eq!(cores.to_string(), "it needs 64 cores; the largest worker has 1.5");
        let memory = Shortfall { need: Need::RamMb, asked: 900 * 1024, most: 24_102 };
        assert_eq!(memory.to_string(), "it needs 900 GB of memory; the largest worker has 24 GB");
        assert_eq!([500, 1024, 1536].map(size), ["500 MB", "1 GB", "1.5 GB"]);
    }
}
