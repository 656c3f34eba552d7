//! The groups that a submission touches.

use std::{collections::BTreeSet, sync::Arc};

use raftq_api::Spec;

use super::batch_deps::depends;
use crate::spec_args::warnings::dependency_group;

/// The groups that the submitted jobs belong to or depend on.
#[derive(Default)]
pub struct SubmittedGroups {
    pub joined: BTreeSet<Arc<str>>,
    awaited: BTreeSet<Arc<str>>,
}

impl SubmittedGroups {
    pub fn add(&mut self, spec: &Spec) {
        self.joined.extend(spec.groups.iter().cloned());
        self.awaited.extend(depends(spec).filter_map(dependency_group).map(Into::into));
    }

    /// Returns the groups that get new members, except those that a submitted job waits for.
    pub fn only_joined(&self) -> impl Iterator<Item = &str> {
        self.joined.difference(&self.awaited).map(|name| &**name)
    }
}
