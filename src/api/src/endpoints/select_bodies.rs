//! The query and response of `GET /v1/selection`.

use raftq_types::ids::JobId;
use serde::{Deserialize, Serialize};

use crate::BulkAnswer;

/// A selection of jobs by their properties, and the command that it is for.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SelectQuery {
    /// The command whose rules apply. The default is `show`.
    #[serde(default)]
    pub purpose: SelectPurpose,
    /// States, separated by commas.
    pub state: Option<String>,
    /// Statuses, separated by commas.
    pub status: Option<String>,
    /// Selects the jobs in this queue.
    pub queue: Option<String>,
    /// Selects the jobs in this group.
    pub group: Option<String>,
    /// Selects the jobs with this name.
    pub name: Option<String>,
    /// Selects the jobs of this tenant.
    pub tenant: Option<String>,
    /// Sweep indexes, such as `1-5,7`.
    pub index: Option<String>,
    /// The worker that holds the jobs. With `state` or `status`, also the one that held them last.
    pub worker: Option<String>,
    /// Selects the jobs with this unique key.
    pub unique: Option<String>,
    /// Selects the jobs with this key from `raftq submit --key`.
    pub key: Option<String>,
    /// Words in what the submitter attached, or in the error line.
    pub words: Option<String>,
    /// A filter expression.
    pub filter: Option<String>,
    /// Includes all archived jobs, or none. By default, the command decides.
    pub archived: Option<bool>,
    /// `next` of the previous response.
    pub after: Option<String>,
}

/// A command that resolves its selection before it reads, awaits or copies the jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum SelectPurpose {
    #[default]
    Show,
    Logs,
    Wait,
    // The same as `Wait`, but the CLI of 0.16.0 sends it.
    StrictWait,
    Rerun,
}

/// One page of a selection.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SelectResponse {
    /// The selected jobs. A page can repeat a job of an earlier page.
    pub ids: Vec<JobId>,
    /// The matching jobs that the command does not cover.
    pub skipped: SkippedJobs,
    /// The `after` field for the next request, or null at the end.
    pub next: Option<String>,
}

/// The numbers of matching jobs that a command skips, by reason. They include only jobs that the token can read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SkippedJobs {
    /// Jobs that are archived.
    pub archived: u64,
    /// Jobs that have finished as failed or canceled.
    pub finished: u64,
    /// Jobs that are waiting, running or on hold.
    pub unfinished: u64,
    /// Jobs that are on hold.
    pub on_hold: u64,
    /// Jobs whose failure a parent workflow has received.
    pub children: u64,
    /// Jobs whose place another job has taken.
    pub replaced: u64,
    /// Jobs whose start time has not come.
    pub scheduled: u64,
    /// Whether `archived` and `finished` are lower bounds.
    pub is_partial: bool,
}

impl SkippedJobs {
    pub fn add(&mut self, other: Self) {
        self.archived += other.archived;
        self.finished += other.finished;
        self.unfinished += other.unfinished;
        self.on_hold += other.on_hold;
        self.children += other.children;
        self.replaced += other.replaced;
        self.scheduled += other.scheduled;
        self.is_partial |= other.is_partial;
    }

    /// Reads the counts of a bulk response, which has a field for each. No bulk action skips unfinished jobs.
    pub fn of_bulk(response: &BulkAnswer) -> Self {
        Self {
            archived: response.skipped_archived.unwrap_or(0),
            finished: response.skipped_finished.unwrap_or(0),
            unfinished: 0,
            on_hold: response.skipped_on_hold.unwrap_or(0),
            children: response.skipped_children.unwrap_or(0),
            replaced: response.skipped_replaced.unwrap_or(0),
            scheduled: response.skipped_scheduled.unwrap_or(0),
            is_partial: response.skipped_is_partial.unwrap_or(false),
        }
    }

    /// Adds these counts to a bulk response.
    pub fn add_to_bulk(mut self, response: &mut BulkAnswer) {
        self.add(Self::of_bulk(response));
        let unless_zero = |count: u64| (count > 0).then_some(count);

        response.skipped_archived = unless_zero(self.archived);
        response.skipped_finished = unless_zero(self.finished);
        response.skipped_children = unless_zero(self.children);
        response.skipped_replaced = unless_zero(self.replaced);
        response.skipped_scheduled = unless_zero(self.scheduled);
        response.skipped_is_partial = self.is_partial.then_some(true);

        // Only a retry has this field, and it also reports 0.
        response.skipped_on_hold = response.skipped_on_hold.map(|_| self.on_hold);
    }
}
