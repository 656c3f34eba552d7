//! The fair queues, and whose turn it is among their tenants.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    ids::Priority,
    job::{Job, JobShape},
};

use crate::rows::{JobProfile, PriorityTurn, ProfileTurn, RowChanges, RowReader, Turn, TypedRows, keys};

/// The number of priorities at which a tenant's turn is stored. Some users give each job its own priority.
const PRIORITIES_MAX: usize = 16;

/// A queue and the name of a tenant. Jobs without a tenant share the empty name.
pub type Tenant = (Arc<str>, Arc<str>);

pub fn tenant_of(shape: &JobShape) -> Tenant {
    (shape.queue.clone(), shape.tenant.clone().unwrap_or_default())
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TurnTable {
    fair: BTreeSet<Arc<str>>,
    /// The next turns of each tenant that has been served and still has live jobs in the queue, sorted by priority.
    turns: BTreeMap<Tenant, Vec<PriorityTurn>>,
    /// The turns that were stored at feature level 11, which apply to all priorities.
    legacy_turns: BTreeMap<Tenant, Turn>,
    /// The queue and the name of each limit group that several tenants use. A group stays shared until the queue has no
    /// live job in it, because each change moves all classes of the group.
    shared_limits: BTreeSet<(Arc<str>, Arc<str>)>,
}

impl TurnTable {
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut table = Self::default();
        rows.scan_all().for_each(|keys::Fair(queue), ()| {
            table.fair.insert(queue);
        });
        rows.scan_all().for_each(|keys::Turn(queue, tenant), turn| {
            table.legacy_turns.insert((queue, tenant), turn);
        });
        rows.scan_all().for_each(|keys::Turns(queue, tenant), turns| {
            table.turns.insert((queue, tenant), turns);
        });
        rows.scan_all().for_each(|keys::SharedLimit(queue, limit), ()| {
            table.shared_limits.insert((queue, limit));
        });
        table
    }

    pub fn is_fair(&self, queue: &str) -> bool {
        self.fair.contains(queue)
    }

    pub fn fair_queues(&self) -> &BTreeSet<Arc<str>> {
        &self.fair
    }

    pub fn set_fair(&mut self, changes: &mut RowChanges, queue: &Arc<str>) {
        self.fair.insert(queue.clone());
        changes.mark(keys::Fair(queue.clone()));
    }

    pub fn clear_fair(&mut self, changes: &mut RowChanges, queue: &Arc<str>) {
        self.fair.remove(queue);
        changes.delete(keys::Fair(queue.clone()));
        let from = (queue.clone(), Arc::default());
        let is_in_queue = |(tenant_queue, _): &&Tenant| tenant_queue == queue;
        let current = self.turns.range(&from..).map(|(tenant, _)| tenant).take_while(is_in_queue);
        let legacy = self.legacy_turns.range(&from..).map(|(tenant, _)| tenant).take_while(is_in_queue);
        let tenants: Vec<Tenant> = current.chain(legacy).cloned().collect();
        tenants.into_iter().for_each(|tenant| self.remove(changes, tenant));
        let limits: Vec<_> = self.shared_limits.range(&from..).take_while(is_in_queue).cloned().collect();
        limits.iter().for_each(|(queue, limit)| self.unshare_limit(changes, queue, limit));
    }

    /// Returns what the jobs of a class compete for with the jobs of other tenants.
    pub fn profile(&self, kind: &Arc<str>, shape: &JobShape) -> JobProfile {
        let is_shared = |limit: &&Arc<str>| self.shared_limits.contains(&(shape.queue.clone(), Arc::clone(limit)));
        let round_down = |amount: u64| amount.checked_ilog(4).map_or(0, |exponent| 4_u64.pow(exponent));
        JobProfile {
            kind: kind.clone(),
            resources: shape.resources.clone(),
            shared_limits: shape.limits.iter().filter(is_shared).cloned().collect(),
            cores: round_down(u64::from(shape.needs.cores_milli) / 1000),
            ram_gb: round_down(shape.needs.ram_mb / 1024),
        }
    }

    pub fn of_job(&self, job: &Job) -> ProfileTurn {
        if !self.is_fair(&job.shape.queue) {
            return ProfileTurn::default();
        }
        let tenant = tenant_of(&job.shape);
        let priority = job.priority();
        if self.has_exceptions(&tenant, priority) {
            self.of_profile(&tenant, priority, &self.profile(&job.current_op().kind, &job.shape))
        } else {
            self.of_tenant(&tenant, priority)
        }
    }

    /// Returns the turn of the tenant's profiles that have no exception.
    pub fn of_tenant(&self, tenant: &Tenant, priority: Priority) -> ProfileTurn {
        let turn = self.at(tenant, priority).map(|at| at.turn).or_else(|| self.legacy_turns.get(tenant).copied());
        ProfileTurn { turn: turn.unwrap_or_default(), is_plentiful: true }
    }

    pub fn of_profile(&self, tenant: &Tenant, priority: Priority, profile: &JobProfile) -> ProfileTurn {
        let exception = self
            .at(tenant, priority)
            .and_then(|at| at.exceptions.iter().find(|(exception_profile, _)| exception_profile == profile));
        exception.map_or_else(|| self.of_tenant(tenant, priority), |(_, turn)| *turn)
    }

    pub fn has_exceptions(&self, tenant: &Tenant, priority: Priority) -> bool {
        self.at(tenant, priority).is_some_and(|at| !at.exceptions.is_empty())
    }

    /// Stores a tenant's next turn. Returns the priority whose turn was dropped to make room, if any.
    pub fn set(&mut self, changes: &mut RowChanges, tenant: &Tenant, next: PriorityTurn) -> Option<Priority> {
        let turns = self.turns.entry(tenant.clone()).or_insert_with(|| Vec::with_capacity(1));
        turns.retain(|other| other.priority != next.priority);
        let oldest = (0..turns.len()).min_by_key(|at| turns[*at].turn).filter(|_| turns.len() == PRIORITIES_MAX);
        let dropped = oldest.map(|at| turns.remove(at).priority);
        turns.insert(turns.partition_point(|other| other.priority < next.priority), next);
        changes.put(keys::Turns(tenant.0.clone(), tenant.1.clone()), turns.clone());
        dropped
    }

    pub fn set_legacy(&mut self, changes: &mut RowChanges, tenant: &Tenant, turn: Turn) {
        changes.put(keys::Turn(tenant.0.clone(), tenant.1.clone()), turn);
        self.legacy_turns.insert(tenant.clone(), turn);
    }

    pub fn remove(&mut self, changes: &mut RowChanges, tenant: Tenant) {
        if self.turns.remove(&tenant).is_some() {
            changes.delete(keys::Turns(tenant.0.clone(), tenant.1.clone()));
        }
        if self.legacy_turns.remove(&tenant).is_some() {
            changes.delete(keys::Turn(tenant.0, tenant.1));
        }
    }

    /// Returns whether the group was not shared before.
    pub fn share_limit(&mut self, changes: &mut RowChanges, queue: &Arc<str>, limit: &Arc<str>) -> bool {
        let is_new = self.shared_limits.insert((queue.clone(), limit.clone()));
        if is_new {
            changes.mark(keys::SharedLimit(queue.clone(), limit.clone()));
        }
        is_new
    }

    pub fn unshare_limit(&mut self, changes: &mut RowChanges, queue: &Arc<str>, limit: &Arc<str>) {
        if self.shared_limits.remove(&(queue.clone(), limit.clone())) {
            changes.delete(keys::SharedLimit(queue.clone(), limit.clone()));
        }
    }

    fn at(&self, tenant: &Tenant, priority: Priority) -> Option<&PriorityTurn> {
        self.turns.get(tenant)?.iter().find(|at| at.priority == priority)
    }
}
