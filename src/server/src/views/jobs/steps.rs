//! Reads a job's steps and their children in pages.

use std::{collections::BTreeSet, fmt, str::FromStr, sync::Arc};

use raftq_api::{ChildRecord, StepPage, StepRecord, StepStatus, StepType, UndoStatus};
use raftq_core::rows::{
    RowReader,
    workflow::{StepId, read_step, scan_children, scan_steps},
};
use raftq_types::{
    command::EntryClocks,
    ids::WallMs,
    job::{Job, Status},
    limits,
    workflow::{Child, ChildOutcome, Step, StepCause, StepUndo},
};

use super::page::{PAGE_ENTRIES_MAX, PageBudget};
use crate::views::stored_json::stored_value;

/// The position of the next entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepCursor {
    Step(u32),
    /// The position of a step, and the index of one of its children.
    Child(u32, u32),
}

impl Default for StepCursor {
    fn default() -> Self {
        Self::Step(0)
    }
}

impl fmt::Display for StepCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Step(position) => write!(f, "{position}"),
            Self::Child(position, index) => write!(f, "{position}.{index}"),
        }
    }
}

impl FromStr for StepCursor {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(match text.split_once('.') {
            Some((position, index)) => Self::Child(position.parse()?, index.parse()?),
            None => Self::Step(text.parse()?),
        })
    }
}

/// Who reads the steps.
#[derive(Clone, Copy)]
pub enum StepReader {
    /// Sees all steps as of these clocks.
    Viewer(EntryClocks),
    /// Sees the steps of the current op as of the job's grant, apart from the steps that it has recorded since.
    LeaseHolder,
    /// Sees the steps of the current op as they were after this change.
    OutcomeWorker { clocks: EntryClocks, last_change: u32 },
}

/// Returns the steps that a grant includes. The page can be empty, so that a claim's size stays bounded.
pub fn granted_steps(rows: &dyn RowReader, job: &Job) -> Option<StepPage> {
    job.workflow().filter(|workflow| workflow.has_steps())?;
    let mut budget = PageBudget { entries: PAGE_ENTRIES_MAX, bytes: limits::GRANTED_STEP_BYTES_MAX };
    Some(PageBuilder::new(rows, job, StepReader::LeaseHolder, &mut budget).build(StepCursor::default()))
}

pub fn read_page(rows: &dyn RowReader, job: &Job, reader: StepReader, from: StepCursor, limit: usize) -> StepPage {
    PageBuilder::new(rows, job, reader, &mut PageBudget::new(limit)).build(from)
}

pub(super) struct PageBuilder<'a> {
    pub rows: &'a dyn RowReader,
    pub job: &'a Job,
    reader: StepReader,
    budget: &'a mut PageBudget,
    /// The `run` steps whose results the reader already has.
    pub known_results: Option<&'a BTreeSet<Arc<str>>>,
    pub page: StepPage,
}

impl<'a> PageBuilder<'a> {
    pub fn new(rows: &'a dyn RowReader, job: &'a Job, reader: StepReader, budget: &'a mut PageBudget) -> Self {
        Self { rows, job, reader, budget, known_results: None, page: StepPage::default() }
    }

    fn build(mut self, from: StepCursor) -> StepPage {
        let next = self.add_all(from);
        StepPage { next: next.map(|cursor| cursor.to_string()), ..self.page }
    }

    /// Adds all steps that the reader sees, and then their children. Returns the first entry that did not fit.
    pub fn add_all(&mut self, from: StepCursor) -> Option<StepCursor> {
        let workflow = self.job.workflow()?;
        let first = if matches!(self.reader, StepReader::Viewer(_)) { 0 } else { workflow.first_step };
        match from {
            StepCursor::Step(position) => self.add_steps(position.max(first)).or_else(|| self.add_children(first, 0)),
            StepCursor::Child(position, _) if position < first => self.add_children(first, 0),
            StepCursor::Child(position, index) => self.add_children(position, index),
        }
    }

    fn id(&self, position: u32) -> StepId {
        StepId { job: self.job.id, position }
    }

    /// Returns the first step that did not fit.
    fn add_steps(&mut self, from: u32) -> Option<StepCursor> {
        let mut next = None;
        scan_steps(self.rows, self.id(from), |position, step| {
            let Some(step) = self.as_seen(step) else { return true };
            next = (!self.try_add_step(position, step)).then_some(StepCursor::Step(position));
            next.is_none()
        });
        next
    }

    /// Returns false if the step does not fit.
    pub fn try_add_step(&mut self, position: u32, mut step: Step) -> bool {
        if step.step_type == StepType::Run && self.known_results.is_some_and(|names| names.contains(&step.name)) {
            step.result = None;
        }
        let fits = self.budget.try_add(step.name.len() as u64 + step.outcome_bytes());
        if fits {
            self.page.steps.push(self.describe_step(position, step));
        }
        fits
    }

    /// Adds children, starting at one child of the step at `position`. Returns the first child that did not fit.
    fn add_children(&mut self, mut position: u32, mut index: u32) -> Option<StepCursor> {
        loop {
            if let Some(next) = self.add_children_of(position, index) {
                return Some(StepCursor::Child(position, next));
            }
            // Seeking to the next step avoids reading hidden children.
            position = self.next_step_with_children(position)?;
            index = 0;
        }
    }

    /// A worker sees the children of a step together with the outcome that they have decided, or if it may have to undo
    /// their work. That must not depend on whether the job is undoing yet, because workers cache what they have read.
    fn step_with_visible_children(&self, position: u32) -> Option<Step> {
        let step = self.as_seen(*read_step(self.rows, self.id(position))?)?;
        let is_undoable = step.undo == StepUndo::Pending && step.status != StepStatus::Waiting;
        let is_visible = matches!(self.reader, StepReader::Viewer(_)) || step.is_decided_wait() || is_undoable;
        (is_visible && !step.is_discarded).then_some(step)
    }

    /// Adds the visible children of one step. Returns the index of the first child that did not fit.
    pub fn add_children_of(&mut self, position: u32, first_index: u32) -> Option<u32> {
        let step = self.step_with_visible_children(position)?;
        let mut next = None;
        scan_children(self.rows, (self.id(position), first_index), |(step_position, index), child, outcome| {
            // A discarded step that had more children leaves their rows behind.
            if step_position != position || index >= step.children {
                return false;
            }

            let bytes = step.name.len() as u64 + outcome.as_ref().map_or(0, |outcome| outcome.bytes());
            if !self.budget.try_add(bytes) {
                next = Some(index);
                return false;
            }
            self.page.children.push(describe_child(&step, index, child, outcome));
            true
        });
        next
    }

    /// Returns the position of the first step after `position` that has children.
    fn next_step_with_children(&self, position: u32) -> Option<u32> {
        let mut next = None;
        scan_children(self.rows, (self.id(position.checked_add(1)?), 0), |(step_position, _), _, _| {
            next = Some(step_position);
            false
        });
        next
    }

    /// Hides from a worker the steps that it must send again, and the outcomes that belong to a later run or read.
    fn as_seen(&self, step: Step) -> Option<Step> {
        let is_in_later_run = |order| self.job.workflow().is_some_and(|workflow| !workflow.is_visible(order));
        match self.reader {
            StepReader::Viewer(_) => Some(step),
            _ if self.is_started(&step) => Some(step),
            _ if step.status.is_void() => None,
            StepReader::LeaseHolder if step.order.is_some_and(is_in_later_run) => without_outcome(step),
            StepReader::LeaseHolder => Some(Step { cause: StepCause::default(), ..step }),
            StepReader::OutcomeWorker { last_change, .. } if step.change > last_change => without_outcome(step),
            StepReader::OutcomeWorker { .. } => Some(step),
        }
    }

    /// Returns whether a worker must know of a step that it will send again, because the step may need to be undone.
    fn is_started(&self, step: &Step) -> bool {
        let had_children = step.status == StepStatus::Canceled && self.job.is_undoing() && step.may_have_undo(self.job);
        step.status.is_void() && (matches!(step.undo, StepUndo::Pending | StepUndo::Done) || had_children)
    }

    fn describe_step(&self, position: u32, mut step: Step) -> StepRecord {
        let is_worker = !matches!(self.reader, StepReader::Viewer(_));
        let optional = is_worker && !step.is_required(self.job);
        let undo = undo_status(self.job, &step);
        if is_worker && self.is_started(&step) {
            step = Step { status: StepStatus::Started, error: None, cause: StepCause::default(), ..step };
        }

        let until = match self.reader {
            StepReader::Viewer(now) | StepReader::OutcomeWorker { clocks: now, .. }
                if step.status == StepStatus::Waiting =>
            {
                step.deadline.map(|at| WallMs(now.wall.0.saturating_add(at.0.saturating_sub(now.cluster.0))))
            }
            _ => None,
        };
        StepRecord {
            op: step.op,
            name: step.name,
            step_type: step.step_type,
            status: step.status,
            position,
            optional,
            undo,
            digest: step.digest.filter(|_| !step.is_discarded),
            order: step.order,
            result: step.result.as_ref().map(stored_value),
            error: step.error,
            error_type: step.cause.error_type,
            reason: step.cause.reason,
            data: step.cause.data.as_ref().map(stored_value),
            children: (step.step_type == StepType::Children).then_some(step.children),
            signal: step.signal,
            until,
            started_at: step.started_at,
            ended_at: step.ended_at,
        }
    }
}

/// An op that has succeeded has dropped its undos.
pub(super) fn undo_status(job: &Job, step: &Step) -> Option<UndoStatus> {
    match step.undo {
        _ if step.op as usize != job.current() || job.status() == Status::Success => None,
        StepUndo::Pending => Some(UndoStatus::Pending),
        StepUndo::Done => Some(UndoStatus::Done),
        StepUndo::Unknown | StepUndo::Absent => step.may_have_undo(job).then_some(UndoStatus::Unknown),
    }
}

/// Returns a step as it was before its outcome. Only a wait can have existed then.
fn without_outcome(step: Step) -> Option<Step> {
    (step.step_type != StepType::Run).then(|| Step {
        status: StepStatus::Waiting,
        order: None,
        result: None,
        error: None,
        cause: StepCause::default(),
        ended_at: None,
        ..step
    })
}

fn describe_child(step: &Step, index: u32, child: Child, outcome: Option<Box<ChildOutcome>>) -> ChildRecord {
    let record = ChildRecord { op: step.op, step: step.name.clone(), index, id: child.id, ..ChildRecord::default() };
    let Some(outcome) = outcome else { return record };
    ChildRecord {
        status: Some(outcome.status.into()),
        // A step receives only final statuses, and each of those has one state.
        state: raftq_api::JobStatus::from(outcome.status).implied_state(),
        summary: raftq_api::child_error_line(&outcome).map(Into::into),
        result: outcome.result.as_ref().map(stored_value),
        fail_reason: outcome.fail_reason,
        error: outcome.error,
        run_ms: outcome.run_ms,
        ..record
    }
}
