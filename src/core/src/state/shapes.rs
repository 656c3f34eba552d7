//! The distinct shapes of the live jobs, and the limit groups and tenants that these shapes refer to.

use std::sync::Arc;

use raftq_types::job::JobShape;

use crate::state::{
    intern::Interner,
    turns::{Tenant, tenant_of},
};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShapeTable {
    shapes: Interner<JobShape>,
    limits: Interner<str>,
    tenants: Interner<Tenant>,
    /// The shapes that lost their last job during the current request.
    released: Vec<Arc<JobShape>>,
}

impl ShapeTable {
    /// Replaces `shape` with the shared copy.
    pub fn intern(&mut self, shape: &mut Arc<JobShape>) {
        if self.shapes.intern(shape) {
            shape.limits.iter().for_each(|limit| _ = self.limits.intern(&mut limit.clone()));
            self.tenants.intern(&mut Arc::new(tenant_of(shape)));
        }
    }

    pub fn release(&mut self, shape: &Arc<JobShape>) {
        if self.shapes.release(shape) {
            shape.limits.iter().for_each(|limit| _ = self.limits.release(limit));
            self.tenants.release(&tenant_of(shape));
            self.released.push(shape.clone());
        }
    }

    pub fn take_released(&mut self) -> Vec<Arc<JobShape>> {
        std::mem::take(&mut self.released)
    }

    pub fn all(&self) -> &Interner<JobShape> {
        &self.shapes
    }

    /// Returns whether a live job belongs to this limit group.
    pub fn uses_limit(&self, limit: &str) -> bool {
        self.limits.contains(limit)
    }

    /// Returns whether the tenant has a live job in its queue.
    pub fn has_tenant(&self, tenant: &Tenant) -> bool {
        self.tenants.contains(tenant)
    }
}
