//! Reads a job's steps for a worker that supports step outcomes, either all of them or those that have changed.
//!
//! Every change to a step has a number, and an index lists each step under its latest change. A read since a version
//! therefore costs only what has changed. Steps from before feature level 13 have no number until they change, which is
//! correct because every version is newer than they are.
//!
//! All pages of one read describe the version of its first page. Otherwise, a later page could have an outcome whose
//! predecessor an earlier page still listed as waiting.

use std::{collections::BTreeSet, fmt, num::ParseIntError, ops::RangeInclusive, str::FromStr, sync::Arc};

use raftq_api::{FinalRunView, ReplayState, StepBackoff, StepPage, StepVersion, summary_line};
use raftq_core::rows::{
    RowReader, TypedRows,
    workflow::{StepId, read_change, read_step, scan_changes},
};
use raftq_raft::{Node, StateView};
use raftq_types::{
    command::EntryClocks,
    fail_reason,
    ids::JobId,
    job::Job,
    limits,
    workflow::{FinalRun, Step, Workflow, undone_name},
};

use super::{
    page::{PAGE_ENTRIES_MAX, PageBudget},
    steps::{PageBuilder, StepCursor, StepReader},
};

/// The position of the next entry, and after the first page, the change up to which the read lists the history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryCursor {
    last_change: Option<u32>,
    /// In a read since a version, this has the numbers of changes in place of positions.
    next: StepCursor,
}

#[derive(Clone, Copy)]
pub struct HistoryReader {
    cluster: u64,
    clocks: EntryClocks,
}

impl fmt::Display for HistoryCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.last_change.unwrap_or(0), self.next)
    }
}

impl FromStr for HistoryCursor {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (last_change, next) = text.split_once('-').unwrap_or_default();
        Ok(Self { last_change: Some(last_change.parse()?), next: next.parse()? })
    }
}

impl HistoryReader {
    pub fn new(node: &Node, view: &StateView) -> Self {
        let cluster = node.cluster().map_or(0, |id| id.0 as u64);
        view.with_state(|reading| {
            let state = reading.state();
            Self { cluster, clocks: state.position().clocks }
        })
    }

    /// Returns a grant's information about earlier runs.
    pub fn replay_state(&self, rows: &dyn RowReader, job: &Job) -> ReplayState {
        let mut replay = ReplayState::default();
        replay.places = true;
        replay.inherits = true;

        replay.received = job.step_state().and_then(|state| state.received);
        replay.unread = unread_waits(rows, job).map(|step| step.name).collect();

        let emitted = job.step_state().and_then(|state| state.emitted);
        replay.emitted = emitted.map(|values| values.count);

        // Without steps, a retry starts over, and its values need not resemble those of the last attempt.
        let places = job.extras().places.as_ref().filter(|places| places.op as usize == job.current());
        let last_place = places.map(|places| places.last).max(replay.received);
        replay.last_place = last_place.filter(|_| job.has_steps());
        replay.interrupted = job.step_state().and_then(|state| state.interrupted.clone());
        replay.undoing = job.is_undoing();
        replay.started = started_steps(job);

        for backoff in job.step_backoffs().iter().filter(|_| !job.is_undoing()) {
            let wait_ms = backoff.until.0.saturating_sub(self.clocks.cluster.0);
            replay.backoffs.push(StepBackoff::new(backoff.name.clone(), backoff.failures, wait_ms));
        }
        replay
    }

    /// Returns whether a read since this version would list anything.
    pub fn has_changed(&self, job: &Job, since: Option<&str>) -> bool {
        match since {
            Some(since) => StepVersion::parse(since) != Some(self.version(job)),
            None => job.workflow().is_some_and(Workflow::has_steps),
        }
    }

    /// Returns the page for a grant, which is empty unless the whole history is small.
    pub fn read_for_grant(&self, rows: &dyn RowReader, job: &Job) -> Option<StepPage> {
        let workflow = job.workflow().filter(|workflow| workflow.has_steps())?;
        if workflow.bytes > limits::GRANTED_HISTORY_BYTES_MAX {
            let start = HistoryCursor { last_change: Some(self.version(job).change), next: StepCursor::default() };
            return Some(StepPage { next: Some(start.to_string()), ..StepPage::default() });
        }
        Some(self.read(rows, job, None, HistoryCursor::default(), &mut PageBudget::new(PAGE_ENTRIES_MAX)))
    }

    pub fn read(
        &self,
        rows: &dyn RowReader,
        job: &Job,
        since: Option<&str>,
        cursor: HistoryCursor,
        budget: &mut PageBudget,
    ) -> StepPage {
        self.read_with(PageBuilder::new(rows, job, self.reader(job, cursor), budget), since, cursor)
    }

    /// Returns the first page for a `record` call, without the results of its `run` steps.
    pub fn read_for_record(
        &self,
        rows: &dyn RowReader,
        job: &Job,
        since: Option<&str>,
        recorded: &BTreeSet<Arc<str>>,
        budget: &mut PageBudget,
    ) -> StepPage {
        let cursor = HistoryCursor::default();
        let mut builder = PageBuilder::new(rows, job, self.reader(job, cursor), budget);
        builder.known_results = Some(recorded);
        self.read_with(builder, since, cursor)
    }

    fn read_with(&self, mut builder: PageBuilder<'_>, since: Option<&str>, cursor: HistoryCursor) -> StepPage {
        let newest = self.version(builder.job);
        let version = StepVersion { change: cursor.last_change.unwrap_or(newest.change), ..newest };
        let known = since.and_then(StepVersion::parse).filter(|known| known.leads_to(newest));
        let next = match known {
            Some(known) => add_changes(&mut builder, known.change.saturating_add(1), version.change, cursor.next),
            None => builder.add_all(cursor.next),
        };
        StepPage {
            next: next.map(|next| HistoryCursor { last_change: Some(version.change), next }.to_string()),
            version: next.is_none().then(|| version.to_string()),
            reset: since.is_some() && known.is_none() && cursor.last_change.is_none(),
            ..builder.page
        }
    }

    fn reader(&self, job: &Job, cursor: HistoryCursor) -> StepReader {
        let last_change = cursor.last_change.unwrap_or(self.version(job).change);
        StepReader::OutcomeWorker { clocks: self.clocks, last_change }
    }

    fn version(&self, job: &Job) -> StepVersion {
        let (generation, change) = job.step_state().map_or((0, 0), |state| (state.generation, state.changes));
        StepVersion { cluster: self.cluster, generation, change }
    }
}

/// Adds the steps whose latest change is from `first` to `last`, and then their children. Returns the first entry that
/// did not fit.
fn add_changes(builder: &mut PageBuilder<'_>, first: u32, last: u32, from: StepCursor) -> Option<StepCursor> {
    let (from_step, from_child) = match from {
        StepCursor::Step(change) => (change.max(first), (first, 0)),
        StepCursor::Child(change, index) => (u32::MAX, (change, index)),
    };

    let rows = builder.rows;
    let job = builder.job.id;
    let mut next = None;
    // The steps of earlier pages are unknown.
    let mut may_have_children = from_step > first;
    visit_changes(rows, job, from_step..=last, |change, position| {
        let Some(step) = read_step(rows, StepId { job, position }) else { return false };
        may_have_children |= step.children > 0;
        next = (!builder.try_add_step(position, *step)).then_some(StepCursor::Step(change));
        next.is_none()
    });
    if next.is_some() || !may_have_children {
        return next;
    }

    let (from, first_index) = from_child;
    visit_changes(rows, job, from..=last, |change, position| {
        let index = if change == from { first_index } else { 0 };
        // Most steps have no children, and their rows can be large.
        if rows.read(StepId { job, position }.child_key(0)).is_some() {
            next = builder.add_children_of(position, index).map(|index| StepCursor::Child(change, index));
        }
        next.is_none()
    });
    next
}

/// Visits these changes with the positions of their steps, until `each` returns false.
fn visit_changes(
    rows: &dyn RowReader,
    job: JobId,
    changes: RangeInclusive<u32>,
    mut each: impl FnMut(u32, u32) -> bool,
) {
    match changes.end().checked_sub(*changes.start()) {
        None => {}
        // A lookup is much cheaper than a scan, and most calls record one step.
        Some(0) => _ = read_change(rows, job, *changes.end()).map(|position| each(*changes.end(), position)),
        Some(_) => scan_changes(rows, job, *changes.start(), |change, position| {
            changes.contains(&change) && each(change, position)
        }),
    }
}

/// Returns the waits whose signals no handler has received.
pub fn unread_waits(rows: &dyn RowReader, job: &Job) -> impl Iterator<Item = Box<Step>> {
    job.unread_waits().filter_map(|position| read_step(rows, StepId { job: job.id, position }))
}

/// Returns the steps without an outcome that a replay must reach.
fn started_steps(job: &Job) -> Vec<Arc<str>> {
    let is_strict = job.step_state().is_some_and(|state| state.replay.is_strict);
    if !is_strict && !job.is_undoing() {
        return Vec::new();
    }

    let running = job.running_steps().iter().map(|step| &step.name);
    let mut seen = BTreeSet::new();
    let names = running.chain(job.step_backoffs().iter().map(|backoff| &backoff.name));
    names.filter(|name| undone_name(name).is_none() && seen.insert(*name)).cloned().collect()
}

pub fn describe_final_run(cause: &FinalRun) -> FinalRunView {
    let error = cause.error.as_deref().and_then(summary_line).unwrap_or_else(|| match &*cause.reason {
        fail_reason::CANCELED => "the job was canceled".to_owned(),
        fail_reason::LOST_CONTACT => "the worker was lost or interrupted".to_owned(),
        fail_reason::TIME => "the job exceeded its time limit".to_owned(),
        reason => format!("the attempt failed with the reason {reason}"),
    });
    FinalRunView { reason: cause.reason.clone(), error: error.into() }
}
