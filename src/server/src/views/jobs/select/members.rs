//! Selects the jobs of a group by their memberships (docs/reference/batches.md).

use std::sync::Arc;

use raftq_core::{
    query::batches::ResultMembers,
    rows::{RowReader, batches::read_memberships},
};
use raftq_raft::StateView;
use raftq_types::{ids::JobId, job::Job, refusal::Refusal};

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

/// Returns the members of the batches that the group's name means to a user, or to the run that sends the request.
pub fn current_members(view: &StateView, group: &Arc<str>, user: Option<&str>, sender: Option<JobId>) -> ResultMembers {
    view.with_state(|reading| {
        let state = reading.state();
        let rows = &**reading.rows();
        let run_members = sender.and_then(|run| state.run_members(rows, group, run, user));
        run_members.unwrap_or_else(|| state.group_members(rows, group, user))
    })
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
        let is_member = |batch: &_| self.batch.batches().contains(batch);
        read_memberships(rows, job.id).iter().any(|batch| {
            is_member(&batch.batch)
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
