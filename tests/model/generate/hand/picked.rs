//! Resolves a pick to a job in the model's current state.

use raftq_types::ids::JobId;

use crate::{generate::picks::Pick, reference::Model};

pub fn ids(model: &Model, picks: &[Pick]) -> Vec<JobId> {
    picks.iter().flat_map(|pick| all(model, *pick)).collect()
}

/// Never returns an empty list, because commands require at least one job.
fn all(model: &Model, pick: Pick) -> Vec<JobId> {
    const RANGE: usize = 10;
    let several: Vec<JobId> = match pick {
        Pick::Group(group) => {
            let group = format!("g{group}");
            model.jobs.values().filter(|job| job.spec.groups.contains(&*group)).map(|job| job.id).collect()
        }
        Pick::From(from) => model.jobs.keys().copied().skip(from % model.jobs.len().max(1)).take(RANGE).collect(),
        _ => Vec::new(),
    };
    if several.is_empty() { vec![id(model, pick)] } else { several }
}

pub fn id(model: &Model, pick: Pick) -> JobId {
    let unknown = JobId(model.last_job.0 + 5);
    let chosen = |ids: Vec<JobId>, pick: usize| nth(&ids, pick).copied().unwrap_or(unknown);
    match pick {
        Pick::Live(pick) => chosen(model.live().map(|job| job.id).collect(), pick),
        Pick::Held(pick) => {
            let held: Vec<JobId> = model.live().filter(|job| job.held().is_some()).map(|job| job.id).collect();
            nth(&held, pick).copied().unwrap_or_else(|| id(model, Pick::Live(pick)))
        }
        Pick::Failed(pick) => {
            let failed: Vec<JobId> = model.live().filter(|job| job.has_failed()).map(|job| job.id).collect();
            nth(&failed, pick).copied().unwrap_or_else(|| id(model, Pick::Live(pick)))
        }
        Pick::Any(pick) | Pick::Group(pick) | Pick::From(pick) => chosen(model.jobs.keys().copied().collect(), pick),
        Pick::Newest => model.last_job,
        Pick::Unknown => unknown,
    }
}

fn nth<T>(all: &[T], pick: usize) -> Option<&T> {
    if all.is_empty() { None } else { all.get(pick % all.len()) }
}

/// Picks from the last few items.
pub fn recent<T>(all: &[T], pick: usize) -> Option<&T> {
    const FEW: usize = 12;
    nth(&all[all.len().saturating_sub(FEW)..], pick)
}
