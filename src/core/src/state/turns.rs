//! The fair queues, and whose turn it is among their tenants.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::job::JobShape;

use crate::rows::{Row, RowChanges, RowKey, RowReader, Turn, load};

/// A queue and the name of a tenant. Jobs without a tenant share the empty name.
pub type Tenant = (Arc<str>, Arc<str>);

pub fn tenant_of(shape: &JobShape) -> Tenant {
    (shape.queue.clone(), shape.tenant.clone().unwrap_or_default())
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TurnTable {
    fair: BTreeSet<Arc<str>>,
    /// The next turn of each tenant that has been served and still has live jobs in the queue.
    turns: BTreeMap<Tenant, Turn>,
}

impl TurnTable {
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut table = Self::default();
        load!(rows, RowKey::Fair("".into()), RowKey::Fair(queue), Row::Mark => table.fair.insert(queue));
        load!(
            rows,
            RowKey::Turn("".into(), "".into()),
            RowKey::Turn(queue, tenant), Row::Turn(turn) => table.turns.insert((queue, tenant), turn),
        );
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
        changes.put(RowKey::Fair(queue.clone()), Row::Mark);
    }

    pub fn clear_fair(&mut self, changes: &mut RowChanges, queue: &Arc<str>) {
        self.fair.remove(queue);
        changes.delete(RowKey::Fair(queue.clone()));
        let from = self.turns.range((queue.clone(), Arc::default())..).map(|(tenant, _)| tenant);
        let tenants: Vec<Tenant> = from.take_while(|(of, _)| of == queue).cloned().collect();
        tenants.into_iter().for_each(|tenant| self.remove(changes, tenant));
    }

    pub fn of_tenant(&self, tenant: &Tenant) -> Turn {
        self.turns.get(tenant).copied().unwrap_or_default()
    }

    pub fn of_shape(&self, shape: &JobShape) -> Turn {
        if self.is_fair(&shape.queue) { self.of_tenant(&tenant_of(shape)) } else { Turn::default() }
    }

    pub fn set(&mut self, changes: &mut RowChanges, tenant: Tenant, turn: Turn) {
        changes.put(RowKey::Turn(tenant.0.clone(), tenant.1.clone()), Row::Turn(turn));
        self.turns.insert(tenant, turn);
    }

    pub fn remove(&mut self, changes: &mut RowChanges, tenant: Tenant) {
        if self.turns.remove(&tenant).is_some() {
            changes.delete(RowKey::Turn(tenant.0, tenant.1));
        }
    }
}
