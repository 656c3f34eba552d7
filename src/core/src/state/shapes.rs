//! The distinct shapes of the live jobs, and the limit groups and tenants that these shapes refer to.

use std::sync::Arc;

use raftq_types::job::JobShape;

use crate::state::{
    intern::Interner,
    live_bytes,
    turns::{Tenant, tenant_of},
};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShapeTable {
    shapes: Interner<JobShape>,
    limits: Interner<str>,
    tenants: Interner<Tenant>,
    limit_users: Interner<(Arc<str>, Tenant)>,
    /// The [memory](live_bytes) of `shapes`.
    bytes: u64,
    /// The shapes that lost their last job during the current request.
    released: Vec<Arc<JobShape>>,
    /// The shapes whose limit groups may have become shared during the current request.
    sharing: Vec<Arc<JobShape>>,
    /// The changes to shapes with limit groups that the ready index has not seen.
    limited_changes: Vec<ShapeChange>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ShapeChange {
    Added(Arc<JobShape>),
    Removed(Arc<JobShape>),
}

impl ShapeTable {
    /// Replaces `shape` with the shared copy.
    pub fn intern(&mut self, shape: &mut Arc<JobShape>) {
        if !self.shapes.intern(shape) {
            return;
        }
        self.bytes += live_bytes::of_shape(shape);
        self.tenants.intern(&mut Arc::new(tenant_of(shape)));
        for limit in &shape.limits {
            self.limits.intern(&mut limit.clone());
            self.limit_users.intern(&mut Arc::new((limit.clone(), tenant_of(shape))));
        }
        if !shape.limits.is_empty() {
            self.limited_changes.push(ShapeChange::Added(shape.clone()));
        }
        self.check_sharing(shape);
    }

    pub fn release(&mut self, shape: &Arc<JobShape>) {
        if !self.shapes.release(shape) {
            return;
        }
        self.bytes -= live_bytes::of_shape(shape);
        self.tenants.release(&tenant_of(shape));
        for limit in &shape.limits {
            self.limits.release(limit);
            self.limit_users.release(&(limit.clone(), tenant_of(shape)));
        }
        if !shape.limits.is_empty() {
            self.limited_changes.push(ShapeChange::Removed(shape.clone()));
        }
        self.released.push(shape.clone());
    }

    /// Makes the current request check whether other tenants use the shape's limit groups.
    pub fn check_sharing(&mut self, shape: &Arc<JobShape>) {
        if !shape.limits.is_empty() {
            self.sharing.push(shape.clone());
        }
    }

    /// Like [`Self::check_sharing`], for all shapes of a queue.
    pub fn check_sharing_in(&mut self, queue: &Arc<str>) {
        let shapes = self.shapes.starting_at(Arc::new(JobShape { queue: queue.clone(), ..JobShape::default() }));
        let in_queue = shapes.take_while(|shape| shape.queue == *queue);
        self.sharing.extend(in_queue.filter(|shape| !shape.limits.is_empty()).cloned());
    }

    pub fn take_released(&mut self) -> Vec<Arc<JobShape>> {
        std::mem::take(&mut self.released)
    }

    pub fn take_sharing(&mut self) -> Vec<Arc<JobShape>> {
        std::mem::take(&mut self.sharing)
    }

    pub fn take_limited_changes(&mut self) -> Vec<ShapeChange> {
        std::mem::take(&mut self.limited_changes)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn all(&self) -> &Interner<JobShape> {
        &self.shapes
    }

    /// Returns the number of shapes in a limit group.
    pub fn count_with_limit(&self, limit: &str) -> u64 {
        self.limits.uses(limit)
    }

    /// Returns the number of shapes that a tenant has in its queue.
    pub fn count_with_tenant(&self, tenant: &Tenant) -> u64 {
        self.tenants.uses(tenant)
    }

    /// Returns the queues that have live jobs in a limit group.
    pub fn queues_in<'a>(&'a self, limit: &'a Arc<str>) -> impl Iterator<Item = &'a Arc<str>> {
        // A queue can have many tenants, so each step seeks the next queue.
        let first_from = move |queue: Arc<str>| {
            let user = self.limit_users.starting_at(Arc::new((limit.clone(), (queue, Arc::default())))).next()?;
            (user.0 == *limit).then_some(&user.1.0)
        };
        std::iter::successors(first_from(Arc::default()), move |queue| first_from(format!("{queue}\0").into()))
    }

    /// Returns the tenants of a queue that have live jobs in a limit group.
    pub fn tenants_in<'a>(&'a self, queue: &'a Arc<str>, limit: &'a Arc<str>) -> impl Iterator<Item = &'a Tenant> {
        let users = self.limit_users.starting_at(Arc::new((limit.clone(), (queue.clone(), Arc::default()))));
        users
            .map(|user| &**user)
            .take_while(move |(entry_limit, tenant)| entry_limit == limit && tenant.0 == *queue)
            .map(|(_, tenant)| tenant)
    }
}
