//! Selects the jobs of a group by their memberships (docs/reference/batches.md).

use std::{collections::BTreeSet, sync::Arc};

use raftq_core::{
    State,
    query::{
        batches::ResultMembers,
        group_names::{NamedGroup, Submitters},
    },
    rows::{
        RowReader,
        batches::{Batch, SHARED_OWNER, read_memberships},
    },
};
use raftq_raft::StateView;
use raftq_types::{ids::JobId, job::Job, refusal::Refusal};

use super::JobSelector;

/// How much of a group's history a list includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberScope {
    /// The current jobs of the current batch.
    Batch,
    /// The current jobs of all batches.
    Current,
    All,
}

#[derive(Clone, Debug)]
pub struct MemberFilter {
    pub scope: MemberScope,
    pub batch: ResultMembers,
}

/// Who uses a group's name.
#[derive(Clone, Debug)]
pub struct Requester {
    pub user: Arc<str>,
    /// The running job that sends the request.
    pub job: Option<JobId>,
}

/// What the name of a selector's group means to the requester.
#[derive(Clone, Debug)]
pub struct GroupMeaning {
    pub submitters: Submitters,
    /// The members of their current batches.
    pub members: ResultMembers,
}

impl JobSelector {
    /// Replaces the name in `group` with what it means. Call this once, before reading any jobs.
    pub fn resolve_group(&mut self, view: &StateView, requester: &Requester) {
        self.resolve_group_with(view, requester, |_, _| ());
    }

    /// Like [`Self::resolve_group`], for a command that changes jobs, which leaves other users' jobs alone unless the name
    /// has a qualifier. Returns the users whose visible jobs it has left out.
    pub fn resolve_own_group(&mut self, view: &StateView, requester: &Requester) -> BTreeSet<Arc<str>> {
        let scope = self.scope.clone();
        let others = self.resolve_group_with(view, requester, |state, named| {
            let owner = state.batch_owner(Some(&requester.user));
            let is_foreign = |batch: &Batch| ![owner, SHARED_OWNER].contains(&&*batch.owner);
            if owner == SHARED_OWNER || named.submitters != Submitters::All || !named.batches.iter().any(is_foreign) {
                return BTreeSet::new();
            }

            named.submitters = Submitters::Named(owner.into());
            let in_scope = |queue: &str| scope.as_ref().is_none_or(|scope| scope.includes_jobs_of_others(queue));
            let foreign = named.batches.extract_if(.., |batch| is_foreign(batch));
            foreign.filter(|batch| state.batch_counts(batch, in_scope).total() > 0).map(|batch| batch.owner).collect()
        });
        others.unwrap_or_default()
    }

    fn resolve_group_with<T>(
        &mut self,
        view: &StateView,
        requester: &Requester,
        narrow: impl FnOnce(&State, &mut NamedGroup) -> T,
    ) -> Option<T> {
        let name = self.group.take()?;
        view.with_state(|reading| {
            let (state, rows) = (reading.state(), &**reading.rows());
            let mut named = state.named_group(rows, &name, Some(&requester.user), requester.job);
            let result = narrow(state, &mut named);

            self.group = Some(named.group.to_string());
            let members = named.members(state, rows);
            self.members = self.member_scope.map(|scope| MemberFilter { scope, batch: members.clone() });
            self.meaning = Some(GroupMeaning { members, submitters: named.submitters });
            Some(result)
        })
    }

    /// Returns the members of the batches that the resolved name means.
    pub fn current_members(&self) -> Option<ResultMembers> {
        self.meaning.as_ref().map(|meaning| meaning.members.clone())
    }
}

impl MemberScope {
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        match text {
            "batch" => Ok(Self::Batch),
            "current" => Ok(Self::Current),
            "all" => Ok(Self::All),
            _ => Err(Refusal::invalid("members", "expected batch, current or all")),
        }
    }
}

impl MemberFilter {
    /// Returns whether the list includes a job whose own groups name the group.
    pub(super) fn includes_own(&self, rows: &dyn RowReader, job: &Job) -> bool {
        match self.scope {
            MemberScope::Batch => self.batch.lists(rows, job),
            MemberScope::Current => !is_history(rows, job),
            MemberScope::All => true,
        }
    }

    /// Returns whether the list includes a job that only a unique key can have made a member.
    pub(super) fn includes_guest(&self, rows: &dyn RowReader, job: &Job) -> bool {
        read_memberships(rows, job.id).iter().any(|batch| {
            self.batch.has_batch(batch.batch)
                && batch.is_in_group()
                && (self.scope == MemberScope::All || !batch.is_superseded(job))
        })
    }
}

/// Returns whether other jobs have taken all of this job's places.
fn is_history(rows: &dyn RowReader, job: &Job) -> bool {
    let memberships = read_memberships(rows, job.id);
    memberships.iter().any(|batch| batch.is_superseded(job)) && !memberships.iter().any(|batch| batch.is_counted())
}
