//! Runnable work, summarized for the autoscaler.

use std::{collections::BTreeSet, sync::Arc};

use crate::job::Needs;

/// Jobs of one queue with the same limit groups and similar needs, which could run now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Demand {
    pub queue: Arc<str>,
    pub limits: BTreeSet<Arc<str>>,
    /// Rounded up: cores to whole ones, memory and disk to GB, time to half hours. 0 stays 0.
    pub needs: Needs,
    pub jobs: u64,
    /// How long all of them take, one after the other. A job of unknown length counts as half an hour.
    pub work_s: u64,
}
