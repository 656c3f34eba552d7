//! Runnable work, summarized for the autoscaler.

use std::{collections::BTreeSet, sync::Arc};

use crate::{job::Needs, resources::ResourceRequests};

/// Jobs of one queue with the same limit groups and similar needs, which could run now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Demand {
    pub queue: Arc<str>,
    pub limits: BTreeSet<Arc<str>>,
    /// Rounded up to whole cores, gigabytes of memory and disk, and half hours. Zero is not rounded up.
    pub needs: Needs,
    pub resources: ResourceRequests,
    pub jobs: u64,
    /// The total run time of all jobs. A job of unknown length is assumed to take half an hour.
    pub work_s: u64,
}
