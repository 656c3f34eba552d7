//! Which of the matching jobs each command covers, and which it skips. docs/reference/selecting-jobs.md has these rules
//! as a table.

use std::collections::BTreeSet;

use raftq_api::endpoints::SkippedJobs;
use raftq_core::rows::RowReader;
use raftq_raft::StateView;
use raftq_types::{
    ids::JobId,
    job::{Job, JobState, Status},
    refusal::Refusal,
};

use super::{IdCursor, JobSelector, MemberFilter, MemberScope, Requester};
use crate::views::jobs::read;

/// The number of finished or archived jobs after which a count of skipped jobs stops.
const COUNTED_MAX: usize = 1_000;

/// What a request wants to do with the jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Show,
    Logs,
    Wait,
    Rerun,
    Cancel,
    Retry,
    Hold,
    Unhold,
    Prioritize,
    Edit,
    Archive,
    Delete,
}

/// How a request specifies its jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SelectionForm {
    /// The request lists IDs, which its conditions can only narrow.
    Ids,
    /// The request has only conditions. `archived` is what it says about archived jobs.
    Conditions { archived: Option<bool> },
}

/// What a command does with a matching job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    Apply,
    /// The job counts as selected, but the command has nothing to do.
    ReportUnchanged,
    Skip(SkipReason),
    /// The command is not about such jobs.
    Ignore,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipReason {
    OnHold,
    /// A parent has received the failure and may have undone its work, so the child must not run on its own.
    Child,
    /// A retry would do the work twice.
    Replaced,
    Scheduled,
    /// A copy would do the same work twice.
    Unfinished,
}

/// The conditions of a request, with the rules of its command.
#[derive(Clone, Debug)]
pub struct Selection {
    /// Includes the command's default statuses.
    pub selector: JobSelector,
    pub purpose: Purpose,
    /// Whether conditions select only the workflows that have diverged.
    pub only_diverged: bool,
    form: SelectionForm,
    has_default_states: bool,
    requester: Requester,
}

impl Purpose {
    /// Without a default, a response would list a rejection for every job that finished long ago.
    fn covers_by_default(self, status: Status) -> bool {
        match self {
            Self::Show | Self::Logs | Self::Rerun | Self::Delete => true,
            Self::Archive => status.is_final(),
            Self::Unhold => status == Status::Suspended,
            Self::Wait | Self::Cancel | Self::Retry | Self::Hold | Self::Prioritize | Self::Edit => !status.is_final(),
        }
    }

    fn changes_jobs(self) -> bool {
        !matches!(self, Self::Show | Self::Logs | Self::Wait)
    }

    fn needs_unleased_jobs(self) -> bool {
        matches!(self, Self::Rerun | Self::Retry | Self::Unhold | Self::Edit | Self::Archive)
    }

    /// Archiving never changes which jobs make up a batch, but a deletion must not reach further than its user expects.
    fn covers_archived_members(self) -> bool {
        matches!(self, Self::Show | Self::Logs | Self::Wait | Self::Rerun | Self::Retry)
    }

    /// Returns `None` if the name of a group means every job whose own groups name it.
    fn member_scope(self) -> Option<MemberScope> {
        match self {
            Self::Rerun => Some(MemberScope::Batch),
            Self::Logs => Some(MemberScope::Current),
            _ => None,
        }
    }
}

impl SkipReason {
    pub fn count_in(self, skipped: &mut SkippedJobs) {
        let count = match self {
            Self::OnHold => &mut skipped.on_hold,
            Self::Child => &mut skipped.children,
            Self::Replaced => &mut skipped.replaced,
            Self::Scheduled => &mut skipped.scheduled,
            Self::Unfinished => &mut skipped.unfinished,
        };
        *count += 1;
    }
}

impl Selection {
    pub fn new(purpose: Purpose, form: SelectionForm, mut selector: JobSelector, requester: Requester) -> Self {
        let has_default_states = form != SelectionForm::Ids && !selector.has_states_or_statuses();
        let covered: BTreeSet<Status> =
            Status::ALL.into_iter().filter(|status| purpose.covers_by_default(*status)).collect();
        if has_default_states && covered.len() < Status::ALL.len() {
            selector.statuses = covered;
        }
        selector.includes_past_leases |= purpose.needs_unleased_jobs();

        Self { selector, purpose, only_diverged: false, form, has_default_states, requester }
    }

    /// Narrows a retry that names no states. A workflow that only awaits its next attempt must not lose its steps.
    pub fn default_to_failed_jobs(&mut self) {
        if self.has_default_states {
            self.selector.statuses = BTreeSet::from([Status::Suspended]);
        }
    }

    /// Returns whether only the IDs decide, so that the command applies whatever has happened to the jobs.
    pub fn is_unconditional(&self) -> bool {
        self.form == SelectionForm::Ids && self.selector.matches_all() && self.purpose != Purpose::Unhold
    }

    /// Decides what the group's name means. A command that would change other users' jobs must name the user or the jobs.
    pub fn resolve_group(&mut self, view: &StateView) -> Result<(), Refusal> {
        if !self.purpose.changes_jobs() || self.form == SelectionForm::Ids {
            self.selector.resolve_group(view, &self.requester);
            return Ok(());
        }

        let others = self.selector.resolve_own_group(view, &self.requester);
        let Some((user, group)) = others.first().zip(self.selector.group.as_ref()) else { return Ok(()) };
        let message = format!(
            "'{group}' has jobs of other users; to change a user's jobs, name the group as in '{group}@{user}'"
        );
        Err(Refusal::invalid("group", message))
    }

    /// Returns the selector for the batches that the command covers. Call [`Self::resolve_group`] first.
    pub fn current_selector(&self) -> JobSelector {
        let mut selector = self.selector.clone();

        let Some(batch) = self.selector.current_members() else {
            selector.only_current |= self.purpose == Purpose::Rerun;
            return selector;
        };
        if !self.purpose.covers_archived_members() {
            return selector;
        }

        selector.archived_batch = self.leaves_archive_to_command().then(|| batch.clone());
        let scope = selector.member_scope.or(self.purpose.member_scope());
        selector.members = scope.map(|scope| MemberFilter { scope, batch });
        selector
    }

    /// Decides what happens to a job that the selector matches.
    pub fn treatment(&self, rows: &dyn RowReader, job: &Job) -> Treatment {
        match self.purpose {
            Purpose::Unhold if job.has_hold() => Treatment::Apply,
            Purpose::Unhold => Treatment::Ignore,
            _ if self.form == SelectionForm::Ids => Treatment::Apply,
            _ if self.only_diverged && job.divergence().is_none() => Treatment::Ignore,

            // The command would follow this job to a continuation that the conditions may not match.
            Purpose::Retry | Purpose::Hold | Purpose::Prioritize if job.continued_as().is_some() => {
                Treatment::ReportUnchanged
            }
            Purpose::Retry => self.retry_treatment(rows, job),
            Purpose::Hold if job.awaits_retry() => Treatment::ReportUnchanged,
            Purpose::Rerun if self.has_default_states && !has_stopped(job) => Treatment::Skip(SkipReason::Unfinished),
            _ => Treatment::Apply,
        }
    }

    /// Returns the job that a wait judges even if it has finished. A key or a name stands for one piece of work,
    /// whereas a wait for a queue only drains it.
    pub fn newest_match(&self, view: &StateView) -> Option<JobId> {
        let names_one_task =
            self.selector.unique.is_some() || self.selector.key.is_some() || self.selector.name.is_some();
        if self.purpose != Purpose::Wait || !self.has_default_states || !names_one_task {
            return None;
        }

        let selector = JobSelector { statuses: BTreeSet::new(), archived: true, ..self.selector.clone() };
        let mut before = JobId(u64::MAX);
        loop {
            let page = selector.page(view, IdCursor::Before(before), 1, &[]);
            match page.jobs.first() {
                Some(newest) => return Some(newest.job.id),
                None => before = page.next?,
            }
        }
    }

    /// Returns whether the command has any use for the finished and archived jobs that it does not select.
    pub fn can_skip_history(&self) -> bool {
        self.form != SelectionForm::Ids && (self.purpose.covers_archived_members() || self.purpose == Purpose::Delete)
    }

    /// Counts the matching jobs that the pages of the selection never reach, except for job `selected`. The history can
    /// be of any size, so this examines only a part of it.
    pub fn count_skipped_history(&self, view: &StateView, selected: Option<JobId>) -> SkippedJobs {
        let mut skipped = SkippedJobs::default();
        if !self.can_skip_history() {
            return skipped;
        }
        let selector = self.current_selector();

        if self.has_default_states && matches!(self.purpose, Purpose::Retry | Purpose::Wait) {
            let statuses = BTreeSet::from([Status::Error, Status::Canceled]);
            let failures = JobSelector { statuses, only_current: true, ..selector.clone() };
            (skipped.finished, skipped.is_partial) = self.count(view, &failures, |_, job| Some(job.id) != selected);
        }

        // The rerun of a group means its current batch, which is complete.
        let is_whole_batch = selector.members.as_ref().is_some_and(|members| members.scope == MemberScope::Batch);
        let statuses: BTreeSet<Status> = selector.final_statuses().collect();
        if self.leaves_archive_to_command() && !is_whole_batch && !statuses.is_empty() {
            let batch = selector.archived_batch.clone();
            let archive =
                JobSelector { statuses, archived: true, only_archived: true, archived_batch: None, ..selector };
            let is_left_out =
                |rows: &dyn RowReader, job: &Job| batch.as_ref().is_none_or(|batch| !batch.lists(rows, job));

            let (count, is_partial) = self.count(view, &archive, is_left_out);
            skipped.archived = count;
            skipped.is_partial |= is_partial;
        }
        skipped
    }

    /// Counts the jobs on the first page that the command would apply to. Also returns whether more pages follow.
    fn count(
        &self,
        view: &StateView,
        selector: &JobSelector,
        is_counted: impl Fn(&dyn RowReader, &Job) -> bool,
    ) -> (u64, bool) {
        let page = selector.page(view, IdCursor::After(JobId(0)), COUNTED_MAX, &[]);
        let rows = &*page.rows;

        let jobs = page.jobs.iter().map(|parts| &parts.job);
        let count = jobs.filter(|job| self.treatment(rows, job) == Treatment::Apply && is_counted(rows, job)).count();
        (count as u64, page.next.is_some())
    }

    fn leaves_archive_to_command(&self) -> bool {
        self.form == SelectionForm::Conditions { archived: None }
    }

    fn retry_treatment(&self, rows: &dyn RowReader, job: &Job) -> Treatment {
        let reason = if read::is_superseded(rows, job) {
            SkipReason::Replaced
        } else if job.has_hold() {
            SkipReason::OnHold
        } else if job.failure_owner().is_some() {
            SkipReason::Child
        } else if self.has_default_states && job.state() == JobState::Scheduled {
            SkipReason::Scheduled
        } else {
            return Treatment::Apply;
        };
        Treatment::Skip(reason)
    }
}

/// Returns whether the job has finished, or will not run again without a retry.
fn has_stopped(job: &Job) -> bool {
    job.status().is_final() || (job.status() == Status::Suspended && !job.is_on_hold())
}
