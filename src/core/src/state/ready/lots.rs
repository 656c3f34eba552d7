//! The tree of lots in which the ready classes are parked.
//!
//! Each lot has a label, and the labels on the path to a class are the conditions under which a claim can take the
//! class. A lot lists its classes and its open child lots by their first rank. Closing a limit group or ending a
//! tenant's turn therefore moves whole lots, regardless of how many classes they contain.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{ids::Priority, job::ExcludedWorkers};

use super::{Rank, summary::Summary, tree::SizeTree};
use crate::{
    rows::{JobProfile, ProfileTurn},
    state::turns::Tenant,
};

/// What all classes in a lot have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Label {
    /// The queue and the first named resource. Only a root has this label.
    Queue(Arc<str>, Option<Arc<str>>),
    Kind(Arc<str>),
    /// A further named resource.
    Resource(Arc<str>),
    Excluded(ExcludedWorkers),
    Steps,
    StepOutcomes,
    Undo,
    Tenant(Tenant, Priority),
    Profile(Tenant, Priority, Arc<JobProfile>),
    Limit(Arc<str>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LotId(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LotStatus {
    pub is_open: bool,
    /// No class in the lot ranks before this turn.
    pub turn: ProfileTurn,
}

#[derive(Clone, Copy, Debug)]
pub enum LotEntry {
    /// The class whose first job is the entry's key.
    Class,
    Lot(LotId),
}

#[derive(Clone, Debug)]
pub struct Lot {
    pub id: LotId,
    pub label: Label,
    pub status: LotStatus,
    pub entries: SizeTree<Rank, LotEntry>,
    parent: Option<LotId>,
    /// The number of classes and child lots, including the closed lots.
    members: u32,
    /// The lot's key in its parent.
    listed_as: Option<Rank>,
}

#[derive(Clone, Debug, Default)]
pub struct LotTree {
    lots: BTreeMap<LotId, Box<Lot>>,
    /// The lots by label and parent.
    by_label: BTreeMap<(Label, Option<LotId>), LotId>,
    last_id: u64,
}

impl Label {
    /// Returns the profile, if this label has one and belongs to this tenant and priority.
    pub(super) fn profile_of(&self, tenant: &Tenant, priority: Priority) -> Option<&Arc<JobProfile>> {
        let Self::Profile(own_tenant, own_priority, profile) = self else { return None };
        (own_tenant == tenant && *own_priority == priority).then_some(profile)
    }
}

impl LotTree {
    pub fn get(&self, id: LotId) -> &Lot {
        &self.lots[&id]
    }

    pub fn find(&self, label: Label, parent: Option<LotId>) -> Option<&Lot> {
        self.by_label.get(&(label, parent)).map(|id| self.get(*id))
    }

    /// Returns the lots in the order of their labels, starting at this label.
    pub fn starting_at(&self, label: Label) -> impl Iterator<Item = &Lot> {
        self.by_label.range((label, None)..).map(|(_, id)| self.get(*id))
    }

    /// Returns a lot and its ancestors.
    pub fn path(&self, id: LotId) -> impl Iterator<Item = &Lot> {
        std::iter::successors(Some(self.get(id)), |lot| lot.parent.map(|parent| self.get(parent)))
    }

    /// Adds a class at the end of a path, and returns its lot. `status` is called for the lots that do not exist yet.
    pub fn insert(
        &mut self,
        path: Vec<Label>,
        rank: Rank,
        summary: Summary,
        status: impl Fn(&Label) -> LotStatus,
    ) -> LotId {
        let mut deepest = None;
        for label in path {
            deepest = Some(self.find_or_create(label, deepest, &status));
        }
        let id = deepest.expect("a path has a root");

        let lot = self.get_mut(id);
        lot.members += 1;
        lot.entries.insert(rank, summary, LotEntry::Class);
        self.relist(id);
        id
    }

    pub fn remove(&mut self, id: LotId, rank: Rank) {
        let lot = self.get_mut(id);
        lot.members -= 1;
        lot.entries.remove(rank);
        self.relist(id);
    }

    /// Gives a class a new rank within its lot.
    pub fn rerank(&mut self, id: LotId, old_rank: Rank, rank: Rank, summary: Summary) {
        self.get_mut(id).entries.rekey(old_rank, rank, summary);
        self.relist(id);
    }

    pub fn set_status(&mut self, id: LotId, status: LotStatus) {
        self.get_mut(id).status = status;
        self.relist(id);
    }

    fn get_mut(&mut self, id: LotId) -> &mut Lot {
        self.lots.get_mut(&id).expect("a referenced lot exists")
    }

    fn find_or_create(&mut self, label: Label, parent: Option<LotId>, status: impl Fn(&Label) -> LotStatus) -> LotId {
        let key = (label, parent);
        if let Some(id) = self.by_label.get(&key) {
            return *id;
        }

        self.last_id += 1;
        let id = LotId(self.last_id);
        let label = key.0.clone();
        let lot = Lot {
            id,
            status: status(&label),
            label,
            entries: SizeTree::default(),
            parent,
            members: 0,
            listed_as: None,
        };

        self.lots.insert(id, Box::new(lot));
        self.by_label.insert(key, id);
        if let Some(parent) = parent {
            self.get_mut(parent).members += 1;
        }
        id
    }

    /// Lists a lot and its ancestors under their current first ranks, and removes those that are empty.
    fn relist(&mut self, mut id: LotId) {
        loop {
            let lot = self.get_mut(id);
            // No lot lists a root.
            let listing = lot.parent.and_then(|_| lot.listing());
            let old_rank = std::mem::replace(&mut lot.listed_as, listing.map(|(rank, _)| rank));
            let parent = lot.parent;

            // A lot whose children are all closed has no entries, but must remain for when they open again.
            let is_empty = lot.members == 0;
            if is_empty && let Some(lot) = self.lots.remove(&id) {
                self.by_label.remove(&(lot.label, parent));
            }

            // The summary can change even if the rank does not, so the entry is always replaced.
            let Some(parent) = parent.map(|parent| self.get_mut(parent)) else { return };
            parent.members -= u32::from(is_empty);
            match (old_rank, listing) {
                (Some(old_rank), Some((rank, summary))) => parent.entries.rekey(old_rank, rank, summary),
                (Some(old_rank), None) => parent.entries.remove(old_rank),
                (None, Some((rank, summary))) => parent.entries.insert(rank, summary, LotEntry::Lot(id)),
                (None, None) => {}
            }
            id = parent.id;
        }
    }
}

impl Lot {
    /// Returns the first rank and the summary of the classes that are not blocked, if there are any.
    pub fn listing(&self) -> Option<(Rank, Summary)> {
        let first = self.entries.first().filter(|_| self.status.is_open)?;
        Some((first.not_before(self.status.turn), self.entries.summary()?))
    }
}
