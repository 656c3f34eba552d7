//! Keeps the unique keys of tenants apart (docs/reference/jobs.md, Unique keys).
//!
//! A derived key stays with the tenant whose job has it, and every other tenant gets a key that includes its name. The
//! stored jobs of all releases therefore keep their keys. Submissions and their dry runs both choose the key here.

use std::sync::Arc;

use raftq_types::{
    ids::JobId,
    job::Spec,
    spec::derived_key::{key_of_queue, key_of_tenant},
};

use crate::{
    query::once,
    rows::{RowReader, keys},
    state::State,
};

/// Whose work a job is.
#[derive(Clone, Debug)]
pub struct KeyOwner {
    pub user: Option<Arc<str>>,
    pub tenant: Option<Arc<str>>,
}

impl KeyOwner {
    pub fn of_stored(spec: &Spec) -> Self {
        Self { user: spec.submitted_by.as_deref().map(Arc::from), tenant: spec.tenant.clone() }
    }

    /// Returns the tenant, unless it is the default. A job stores the default as its user's name.
    fn explicit_tenant(&self, state: &State) -> Option<&str> {
        let is_fixed = || state.access.tokens.values().any(|token| token.tenant == self.tenant);
        self.tenant.as_deref().filter(|_| self.tenant != self.user || is_fixed())
    }

    pub fn has_tenant_of(&self, other: &Self, state: &State) -> bool {
        let [ours, theirs] = [self, other].map(|owner| owner.tenant.as_ref().or(owner.user.as_ref()));
        ours == theirs || self.explicit_tenant(state) == other.explicit_tenant(state)
    }

    /// Returns whether both have explicit tenants, and those differ.
    pub fn excludes(&self, other: &Self, state: &State) -> bool {
        !self.has_tenant_of(other, state) && [self, other].iter().all(|owner| owner.explicit_tenant(state).is_some())
    }

    /// Returns the key that this owner gets instead of a derived key, if any. Finished jobs count only with
    /// `minds_finished`. `earlier` has the key if no job does, because it comes first in the same request.
    pub fn separate_key(
        &self,
        state: &State,
        rows: &dyn RowReader,
        key: &Arc<str>,
        minds_finished: bool,
        earlier: Option<&Self>,
    ) -> Option<Arc<str>> {
        let job_with = |key: &Arc<str>| job_with(state, rows, key, minds_finished);
        let own_key = || key_of_tenant(key, self.explicit_tenant(state));

        let Some(stored) = job_with(key).and_then(|id| state.changes.read(rows, keys::Spec(id))) else {
            let is_taken = earlier.is_some_and(|other| !self.has_tenant_of(other, state));
            return Some(own_key()).filter(|own| is_taken || job_with(own).is_some());
        };
        (!self.has_tenant_of(&Self::of_stored(&stored.spec), state)).then(own_key)
    }

    /// Like [`Self::separate_key`], for the key of a call, which other queues do not share either. Returns the key to
    /// store. `is_taken` tells whether an earlier job of the same request has `key` for another tenant or queue.
    pub(crate) fn call_key(
        &self,
        (state, rows): (&State, &dyn RowReader),
        (key, queue): (&str, &str),
        minds_finished: bool,
        is_taken: bool,
    ) -> Arc<str> {
        let holder = |key: &Arc<str>| state.changes.read(rows, keys::Spec(job_with(state, rows, key, minds_finished)?));
        let is_own = |spec: &Spec| *spec.queue == *queue && self.has_tenant_of(&Self::of_stored(spec), state);

        let tenant = self.explicit_tenant(state);
        let own = key_of_queue(key, tenant, queue);
        // A job that was moved to another queue does not do this queue's work, but no further key is left.
        if holder(&own).is_some() {
            return own;
        }
        let of_tenant = key_of_tenant(key, tenant);
        if holder(&of_tenant).is_some_and(|stored| is_own(&stored.spec)) {
            return of_tenant;
        }

        let shared: Arc<str> = key.into();
        if holder(&shared).map_or(!is_taken, |stored| is_own(&stored.spec)) { shared } else { own }
    }
}

fn job_with(state: &State, rows: &dyn RowReader, key: &Arc<str>, minds_finished: bool) -> Option<JobId> {
    state.job_with_unique_key(key).or_else(|| minds_finished.then(|| finished_job(state, rows, key))?)
}

/// Prefers the success that `once` would return.
fn finished_job(state: &State, rows: &dyn RowReader, key: &Arc<str>) -> Option<JobId> {
    let keys::Unique(_, first) = state.changes.scan_prefix(rows, keys::Unique(key.clone(), JobId(0))).first_key()?;
    Some(once::find_succeeded(&state.changes, rows, key).unwrap_or(first))
}
