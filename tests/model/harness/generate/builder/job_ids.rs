//! Resolves a pick to a job in the current state.

use raftq_types::ids::JobId;

use crate::harness::generate::{StateView, picks::Pick, view::JobSummary};

pub fn ids(state: &dyn StateView, picks: &[Pick]) -> Vec<JobId> {
    picks.iter().flat_map(|pick| all(state, *pick)).collect()
}

/// Never returns an empty list, because commands require at least one job.
fn all(state: &dyn StateView, pick: Pick) -> Vec<JobId> {
    const RANGE: usize = 10;
    let several: Vec<JobId> = match pick {
        Pick::Group(group) => {
            let group = format!("g{group}");
            matching(state, |job| state.spec(job.id).is_some_and(|spec| spec.groups.contains(&*group)))
        }
        Pick::From(from) => {
            let ids = matching(state, |_| true);
            let first = from % ids.len().max(1);
            ids.into_iter().skip(first).take(RANGE).collect()
        }
        _ => Vec::new(),
    };
    if several.is_empty() { vec![id(state, pick)] } else { several }
}

pub fn id(state: &dyn StateView, pick: Pick) -> JobId {
    let unknown = JobId(state.last_job().0 + 5);
    let chosen = |ids: Vec<JobId>, pick: usize| nth(&ids, pick).copied().unwrap_or(unknown);
    match pick {
        Pick::Live(pick) => chosen(matching(state, |job| job.is_live), pick),
        Pick::Leased(pick) => {
            let leased = matching(state, |job| job.lease.is_some());
            nth(&leased, pick).copied().unwrap_or_else(|| id(state, Pick::Live(pick)))
        }
        Pick::Failed(pick) => {
            let failed = matching(state, |job| job.awaits_retry);
            nth(&failed, pick).copied().unwrap_or_else(|| id(state, Pick::Live(pick)))
        }
        Pick::Any(pick) | Pick::Group(pick) | Pick::From(pick) => chosen(matching(state, |_| true), pick),
        Pick::Newest => state.last_job(),
        Pick::Unknown => unknown,
    }
}

fn matching(state: &dyn StateView, is_match: impl Fn(&JobSummary) -> bool) -> Vec<JobId> {
    state.jobs().filter(is_match).map(|job| job.id).collect()
}

fn nth<T>(all: &[T], pick: usize) -> Option<&T> {
    if all.is_empty() { None } else { all.get(pick % all.len()) }
}

/// Picks from the last few items.
pub fn recent<T>(all: &[T], pick: usize) -> Option<&T> {
    const FEW: usize = 12;
    nth(&all[all.len().saturating_sub(FEW)..], pick)
}
