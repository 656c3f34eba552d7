//! The stored form of [`WaitState`].
//!
//! Feature levels before 11 store at most one fact per job. Those variants are still used wherever they suffice, so a
//! row has the same bytes in every version that can write it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    ids::{ClusterMs, WallMs},
    job::wait::{CapacityReservation, Exclusion, NotBefore, PlacementFacts, Suspension, WaitState},
};

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum StoredWait {
    None,
    Delayed(ClusterMs),
    RunAt(WallMs),
    Blocked,
    Failed,
    OnHold,
    Backoff { workers: BTreeSet<Box<str>>, until: ClusterMs },
    Reserved(CapacityReservation),
    Unschedulable,
    Facts(Option<NotBefore>, Option<Suspension>, bool, Option<Box<PlacementFacts>>),
}

impl From<StoredWait> for WaitState {
    fn from(stored: StoredWait) -> Self {
        let placed = |facts| Self { placement: Some(Box::new(facts)), ..Self::default() };
        match stored {
            StoredWait::None => Self::default(),
            StoredWait::Delayed(until) => Self::until(Some(NotBefore::Cluster(until))),
            StoredWait::RunAt(at) => Self::until(Some(NotBefore::Wall(at))),
            StoredWait::Blocked => Self { blocked: true, ..Self::default() },
            StoredWait::Failed => Self::suspended(Suspension::Failed),
            StoredWait::OnHold => Self::suspended(Suspension::OnHold),
            StoredWait::Unschedulable => Self::suspended(Suspension::Unschedulable),
            StoredWait::Backoff { workers, until } => placed(PlacementFacts {
                excluded: workers.into_iter().map(|worker| (worker, Exclusion::Backoff)).collect(),
                backoff_until: Some(until),
                ..PlacementFacts::default()
            }),
            StoredWait::Reserved(reservation) => {
                placed(PlacementFacts { reservation: Some(reservation), ..PlacementFacts::default() })
            }
            StoredWait::Facts(not_before, suspension, blocked, placement) => {
                Self { not_before, suspension, blocked, placement }
            }
        }
    }
}

impl From<WaitState> for StoredWait {
    fn from(wait: WaitState) -> Self {
        let single = first_fact(&wait);
        let has_no_facts = matches!(single, Self::None) && wait.placement.is_none();
        if has_no_facts || WaitState::from(single.clone()) == wait {
            return single;
        }
        Self::Facts(wait.not_before, wait.suspension, wait.blocked, wait.placement)
    }
}

fn first_fact(wait: &WaitState) -> StoredWait {
    let facts = wait.placement();
    match (wait.suspension, wait.not_before, &facts.reservation, facts.backoff_until) {
        (Some(Suspension::Failed), ..) => StoredWait::Failed,
        (Some(Suspension::OnHold), ..) => StoredWait::OnHold,
        (Some(Suspension::Unschedulable), ..) => StoredWait::Unschedulable,
        (_, Some(NotBefore::Cluster(until)), ..) => StoredWait::Delayed(until),
        (_, Some(NotBefore::Wall(at)), ..) => StoredWait::RunAt(at),
        (.., Some(reservation), _) => StoredWait::Reserved(reservation.clone()),
        (.., Some(until)) => StoredWait::Backoff { workers: facts.excluded.keys().cloned().collect(), until },
        _ if wait.blocked => StoredWait::Blocked,
        _ => StoredWait::None,
    }
}
