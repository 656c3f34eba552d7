//! The index of ready job classes that claims search. [`crate::scheduler`] explains its structure.
//!
//! The index is a cache. The other tables record which classes and limit groups have changed, and
//! [`State::refresh_ready`] catches up before each search and after each request. A batch of jobs in one class
//! therefore updates the index once.

mod limit_sets;
mod lots;
mod summary;
mod tree;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    ids::{JobId, Priority},
    job::Job,
};

use self::lots::{LotId, LotStatus};
pub use self::{
    limit_sets::{LimitSet, LimitSetIndex},
    lots::{Label, Lot, LotEntry, LotTree},
    summary::{Size, Summary},
};
use crate::{
    rows::{JobProfile, ProfileTurn, Turn},
    state::{
        State,
        indexes::{IndexChanges, JobClass},
        shapes::ShapeChange,
        turns::{Tenant, tenant_of},
    },
};

/// The position of a ready job in the claim order of its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    pub priority: Priority,
    turn: ProfileTurn,
    pub id: JobId,
}

#[derive(Clone, Debug, Default)]
pub struct ReadyIndex {
    pub lots: LotTree,
    pub limit_sets: LimitSetIndex,
    parked: BTreeMap<JobClass, ParkedClass>,
    /// The first jobs of the classes that have limit groups or named resources, whether or not they are blocked.
    constrained: BTreeSet<(Arc<str>, Priority, JobId)>,
}

/// The lot of a class, and its key there.
#[derive(Clone, Copy, Debug)]
struct ParkedClass {
    lot: LotId,
    rank: Rank,
}

impl Rank {
    /// Returns the rank that a job has in a queue without turns.
    pub fn by_age((priority, id): (Priority, JobId)) -> Self {
        Self { priority, turn: ProfileTurn { turn: Turn { job: id, ..Turn::default() }, is_plentiful: false }, id }
    }

    #[must_use]
    pub fn not_before(self, turn: ProfileTurn) -> Self {
        Self { turn: self.turn.max(turn), ..self }
    }
}

impl ReadyIndex {
    /// Returns the first jobs of the queue's classes that have limit groups or named resources, by priority and ID.
    pub fn constrained<'a>(&'a self, queue: &'a Arc<str>) -> impl Iterator<Item = (Priority, JobId)> {
        let heads = self.constrained.range((queue.clone(), Priority(i64::MIN), JobId(0))..);
        heads.take_while(move |(head_queue, ..)| head_queue == queue).map(|(_, priority, id)| (*priority, *id))
    }

    /// Returns the distinct profiles of a tenant's classes whose first jobs have this priority.
    pub fn profiles<'a>(&'a self, tenant: &'a Tenant, priority: Priority) -> impl Iterator<Item = &'a Arc<JobProfile>> {
        let lots = self.lots.starting_at(Label::Profile(tenant.clone(), priority, Arc::default()));
        let profiles = lots.map_while(move |lot| lot.label.profile_of(tenant, priority));

        // Lots with different parents can have the same label, and are then adjacent.
        let mut previous = None;
        profiles.filter(move |profile| previous.replace(*profile) != Some(*profile))
    }

    fn unpark(&mut self, class: &JobClass) {
        let Some(ParkedClass { lot, rank }) = self.parked.remove(class) else { return };
        self.lots.remove(lot, rank);

        if !class.shape.limits.is_empty() {
            self.limit_sets.remove_class(&class.shape, limit_sets::ClassHead { priority: rank.priority, id: rank.id });
        }
        if is_constrained(class) {
            self.constrained.remove(&(class.shape.queue.clone(), rank.priority, rank.id));
        }
    }
}

fn is_constrained(class: &JobClass) -> bool {
    !class.shape.limits.is_empty() || !class.shape.resources.is_empty()
}

impl State {
    /// Returns the position of a live job in the claim order of its queue.
    pub fn rank(&self, job: &Job) -> Rank {
        Rank::by_age((job.priority(), job.id)).not_before(self.turns.of_job(job))
    }

    /// Brings the ready index up to date with the jobs and limit groups.
    pub(crate) fn refresh_ready(&mut self) {
        // Most grants change only the first job of one class, which then needs only a new rank.
        if let Some(class) = self.indexes.pop_only_changed_class()
            && !self.try_rerank(&class)
        {
            self.indexes.mark_class_changed(class);
        }

        let shape_changes = self.shared.shapes.take_limited_changes();
        if shape_changes.is_empty() && !self.indexes.has_changes() {
            return;
        }
        let IndexChanges { classes, limits } = self.indexes.take_changed();

        // Remove all classes first, because an edit can move a job, and thus its key, from one class to another.
        classes.iter().for_each(|class| self.ready.unpark(class));

        // A limit set must outlive the classes that use it, so the sets change between unparking and parking.
        for change in shape_changes {
            match change {
                ShapeChange::Added(shape) => self.ready.limit_sets.add_shape(&shape),
                ShapeChange::Removed(shape) => self.ready.limit_sets.remove_shape(&shape),
            }
        }

        for limit in limits {
            let label = Label::Limit(limit);
            self.refresh_lots(label.clone(), |other| *other == label);
        }
        classes.into_iter().for_each(|class| self.park(class));
    }

    /// Updates the rank of a class whose labels cannot have changed, as after most grants. Parking the class again
    /// would delete and recreate its lots.
    fn try_rerank(&mut self, class: &JobClass) -> bool {
        if is_constrained(class) || self.turns.is_fair(&class.shape.queue) {
            return false;
        }
        let Some(head) = self.indexes.first_ready(class, |_| true) else { return false };
        let Some(parked) = self.ready.parked.get_mut(class) else { return false };

        let old_rank = std::mem::replace(&mut parked.rank, Rank::by_age(head));
        self.ready.lots.rerank(parked.lot, old_rank, parked.rank, Summary::of_class(&class.shape, head));
        true
    }

    /// Updates the lots of a tenant that has been served at this priority, or at all priorities.
    pub(crate) fn refresh_tenant(&mut self, tenant: &Tenant, priority: Option<Priority>) {
        let first = Label::Tenant(tenant.clone(), priority.unwrap_or(Priority(i64::MIN)));
        let last = Label::Tenant(tenant.clone(), priority.unwrap_or(Priority(i64::MAX)));
        self.refresh_lots(first, |label| *label <= last);
    }

    /// Updates the lots of a tenant's profiles, whose turns have changed.
    pub(crate) fn refresh_profiles(&mut self, tenant: &Tenant, priority: Priority) {
        let first = Label::Profile(tenant.clone(), priority, Arc::default());
        self.refresh_lots(first, |label| label.profile_of(tenant, priority).is_some());
    }

    /// Moves the classes of these ready jobs, whose labels have changed.
    pub(crate) fn repark(&mut self, jobs: impl IntoIterator<Item = JobId>) {
        for id in jobs {
            let class = JobClass::of(&self.live[&id]);
            self.ready.unpark(&class);
            self.park(class);
        }
    }

    /// Updates the status of the consecutive lots that start at the label `first`.
    fn refresh_lots(&mut self, first: Label, is_in_range: impl Fn(&Label) -> bool) {
        let mut stale_lots = Vec::new();
        for lot in self.ready.lots.starting_at(first).take_while(|lot| is_in_range(&lot.label)) {
            let status = self.lot_status(&lot.label);
            if status != lot.status {
                stale_lots.push((lot.id, status));
            }
        }

        for (id, status) in stale_lots {
            self.ready.lots.set_status(id, status);
        }
    }

    /// Parks a class if it has ready jobs.
    fn park(&mut self, class: JobClass) {
        let Some(head) = self.indexes.first_ready(&class, |_| true) else { return };
        let rank = Rank::by_age(head);
        let path = self.path_of(&class, rank.priority);

        // The status of a new lot comes from the rest of the state, which cannot be borrowed while it holds the tree.
        let mut lots = std::mem::take(&mut self.ready.lots);
        let lot = lots.insert(path, rank, Summary::of_class(&class.shape, head), |label| self.lot_status(label));
        self.ready.lots = lots;

        if !class.shape.limits.is_empty() {
            let (priority, id) = head;
            self.ready.limit_sets.add_class(&class.shape, limit_sets::ClassHead { priority, id });
        }
        if is_constrained(&class) {
            self.ready.constrained.insert((class.shape.queue.clone(), rank.priority, rank.id));
        }
        self.ready.parked.insert(class, ParkedClass { lot, rank });
    }

    /// Returns the labels of a class, from the root to its lot.
    fn path_of(&self, class: &JobClass, priority: Priority) -> Vec<Label> {
        let shape = &class.shape;

        // A search looks up the first two labels, and tests the others.
        let mut resources = shape.resources.keys().cloned();
        let mut path = vec![Label::Queue(shape.queue.clone(), resources.next()), Label::Kind(class.kind.clone())];
        path.extend(resources.map(Label::Resource));
        if !class.excluded.is_empty() {
            path.push(Label::Excluded(class.excluded.clone()));
        }
        if shape.has_steps {
            path.push(Label::Steps);
        }
        if shape.needs_outcome_worker {
            path.push(Label::StepOutcomes);
        }
        if shape.needs_undo_worker {
            path.push(Label::Undo);
        }

        path.extend(self.labels_with_status(class, priority));
        path
    }

    /// Returns the labels of the tenant and the limit groups, whose lots move when their status changes. The labels
    /// that the most shapes use come first, so that each of them has few lots.
    fn labels_with_status(&self, class: &JobClass, priority: Priority) -> impl Iterator<Item = Label> {
        let shape = &class.shape;
        let shapes = &self.shared.shapes;
        let mut by_use = Vec::new();

        if self.turns.is_fair(&shape.queue) {
            let tenant = tenant_of(shape);
            let profile = Arc::new(self.turns.profile(&class.kind, shape));
            let uses = Reverse(shapes.count_with_tenant(&tenant));
            by_use.push((uses, Label::Tenant(tenant.clone(), priority)));
            by_use.push((uses, Label::Profile(tenant, priority, profile)));
        }
        for limit in &shape.limits {
            by_use.push((Reverse(shapes.count_with_limit(limit)), Label::Limit(limit.clone())));
        }

        by_use.sort();
        by_use.into_iter().map(|(_, label)| label)
    }

    /// A tenant's turn applies to the tenant's lot, unless its profiles have different turns.
    fn lot_status(&self, label: &Label) -> LotStatus {
        let turn = match label {
            Label::Tenant(tenant, priority) if !self.turns.has_exceptions(tenant, *priority) => {
                self.turns.of_tenant(tenant, *priority)
            }
            Label::Profile(tenant, priority, profile) if self.turns.has_exceptions(tenant, *priority) => {
                self.turns.of_profile(tenant, *priority, profile)
            }
            _ => ProfileTurn::default(),
        };
        LotStatus { is_open: !matches!(label, Label::Limit(limit) if self.is_limit_closed(limit)), turn }
    }

    /// Checks that every class is parked under its labels and at its rank.
    pub(super) fn check_ready_index(&self) {
        let classes = self.indexes.queues().flat_map(|(_, queue)| queue.ready());
        assert_eq!(classes.clone().count(), self.ready.parked.len(), "exactly the ready classes are parked");

        for (class, jobs) in classes {
            let head = &self.live[&jobs.first().expect("a class has a job").1];
            let ParkedClass { lot, mut rank } = self.ready.parked[class];

            // The order of the labels depends on when the class was parked.
            let labels: Vec<&Label> = self.ready.lots.path(lot).map(|lot| &lot.label).collect();
            let expected = self.path_of(class, head.priority());
            let has_labels = labels.len() == expected.len() && expected.iter().all(|label| labels.contains(&label));
            assert!(has_labels, "job {} is parked under {labels:?} instead of {expected:?}", head.id);

            for lot in self.ready.lots.path(lot) {
                assert_eq!(lot.status, self.lot_status(&lot.label), "{:?} is stale", lot.label);
                rank = rank.not_before(lot.status.turn);
            }
            assert_eq!(rank, self.rank(head), "job {} is listed at another rank", head.id);
        }
    }
}
