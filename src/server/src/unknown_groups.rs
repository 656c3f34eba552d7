//! Rejects the jobs that depend on a group that does not exist, because a misspelled name would start them at once.
//!
//! A node decides this before it proposes the jobs, whether they come from a client or from the pool.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    command::{BatchItem, LeaseItem},
    job::{Spec, dependency::group_dependencies},
    refusal::Refusal,
};

/// Returns the children of the lease calls, if any of them depends on a group.
pub fn children_to_check(items: &mut [LeaseItem]) -> Vec<&mut BatchItem> {
    if !items.iter_mut().any(|item| depend_on_groups(item.action.jobs_mut())) {
        return Vec::new();
    }
    items.iter_mut().flat_map(|item| item.action.jobs_mut()).collect()
}

pub fn depend_on_groups(jobs: &[BatchItem]) -> bool {
    jobs.iter().flatten().any(|spec| spec.names_a_group())
}

/// Replaces the jobs that depend on unknown groups with their rejections.
pub fn reject(jobs: &mut [&mut BatchItem], is_unknown: impl Fn(&Arc<str>) -> bool) {
    for (position, refusal) in find(jobs, is_unknown) {
        *jobs[position] = Err(refusal);
    }
}

/// Returns the position and the rejection of each such job. A job creates its own groups, also for the later jobs.
pub fn find(jobs: &[&mut BatchItem], is_unknown: impl Fn(&Arc<str>) -> bool) -> Vec<(usize, Refusal)> {
    let mut unknown: BTreeMap<Arc<str>, bool> = BTreeMap::new();
    let mut rejections = Vec::new();
    for (position, job) in jobs.iter().enumerate() {
        let Ok(spec) = &**job else { continue };
        match other_groups(spec).find(|group| *unknown.entry(group.clone()).or_insert_with(|| is_unknown(group))) {
            Some(group) => rejections.push((position, Refusal::invalid("depends", raftq_api::unknown_group(&group)))),
            None => unknown.extend(spec.groups.iter().map(|group| (group.clone(), false))),
        }
    }
    rejections
}

fn other_groups(spec: &Spec) -> impl Iterator<Item = Arc<str>> {
    group_dependencies(spec).map(|(_, group)| group).filter(|group| !spec.groups.contains(group))
}
