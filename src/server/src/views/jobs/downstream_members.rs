//! Recognizes the members of a group that depend on one of its callbacks.
//!
//! Such members are newer than the callback, but older than its rerun. Without this check, the rerun would receive
//! results that were computed from its own earlier result.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use raftq_core::rows::RowReader;
use raftq_raft::StateView;
use raftq_types::{
    ids::JobId,
    job::{JobRef, Spec},
};

use super::read;

/// The maximum number of jobs that are examined for one member. Beyond that, the member counts as an input.
const ANCESTORS_EXAMINED_MAX: usize = 32;
/// The maximum number of blocked members that are examined for one callback.
const BLOCKED_EXAMINED_MAX: usize = 1000;

pub struct DownstreamMembers<'a> {
    view: &'a StateView,
    group: Arc<str>,
    callback: JobId,
    /// The answers so far, which keep a chain of members from being read once for each link.
    is_downstream: HashMap<JobId, bool>,
}

/// Returns whether a blocked member of the callback's batches depends on the callback, and is not among `except`.
pub fn has_blocked_dependent(view: &StateView, callback: JobId, except: &BTreeSet<JobId>) -> bool {
    let blocked =
        view.query(|reading| reading.state().later_blocked_members(&**reading.rows(), callback, BLOCKED_EXAMINED_MAX));
    blocked.into_iter().filter(|(_, id)| !except.contains(id)).any(|(group, id)| {
        DownstreamMembers::new(view, group, callback).contains(&*read::query_and_pin(view, |_| ()).rows, id)
    })
}

impl<'a> DownstreamMembers<'a> {
    pub fn new(view: &'a StateView, group: Arc<str>, callback: JobId) -> Self {
        Self { view, group, callback, is_downstream: HashMap::new() }
    }

    /// Returns whether a member depends on a job in the callback's place, directly or indirectly.
    pub fn contains(&mut self, rows: &dyn RowReader, member: JobId) -> bool {
        let is_downstream = self.reaches_callback(rows, member);
        self.is_downstream.insert(member, is_downstream);
        is_downstream
    }

    fn reaches_callback(&self, rows: &dyn RowReader, member: JobId) -> bool {
        let mut unvisited = BTreeSet::from([member]);
        for _ in 0..ANCESTORS_EXAMINED_MAX {
            let Some(id) = unvisited.pop_last() else { break };
            match self.is_downstream.get(&id) {
                Some(true) => return true,
                Some(false) => continue,
                None => {}
            }

            let Some(spec) = read::stored_spec(rows, id) else { continue };
            if self.is_callback(id, &spec) {
                return true;
            }
            unvisited.extend(spec.awaited().filter_map(|on| if let JobRef::Id(id) = on { Some(*id) } else { None }));
        }
        false
    }

    fn is_callback(&self, id: JobId, spec: &Spec) -> bool {
        spec.awaited().any(|on| matches!(on, JobRef::Group(group) if *group == self.group))
            && self.view.with_state(|reading| {
                let current = |id: JobId| reading.state().holder_of_place(&**reading.rows(), id).unwrap_or(id);
                current(id) == current(self.callback)
            })
    }
}
