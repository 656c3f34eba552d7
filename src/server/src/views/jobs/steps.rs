//! Reads a job's steps and their children in pages.

use std::{fmt, str::FromStr};

use raftq_api::{ChildRecord, StepPage, StepRecord, StepStatus, StepType, raw_value};
use raftq_core::rows::{
    RowReader,
    workflow::{StepId, read_step, scan_children, scan_steps},
};
use raftq_types::{
    command::EntryClocks,
    ids::WallMs,
    job::Job,
    limits,
    workflow::{Child, ChildOutcome, Step, Workflow, value_bytes},
};

use super::page::{PAGE_ENTRIES_MAX, PageBudget};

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
}

/// Returns the steps that a grant includes. The page can be empty, so that a claim's size stays bounded.
pub fn granted_steps(rows: &dyn RowReader, job: &Job) -> Option<StepPage> {
    let workflow = job.workflow().filter(|workflow| workflow.has_steps())?;
    let budget = PageBudget { entries: PAGE_ENTRIES_MAX, bytes: limits::GRANTED_STEP_BYTES_MAX };
    let reader = StepReader::LeaseHolder;
    Some(PageBuilder { rows, job, workflow, reader, budget, page: StepPage::default() }.build(StepCursor::default()))
}

pub fn read_page(rows: &dyn RowReader, job: &Job, reader: StepReader, from: StepCursor, limit: usize) -> StepPage {
    let Some(workflow) = job.workflow() else { return StepPage::default() };
    let budget = PageBudget::new(limit);
    PageBuilder { rows, job, workflow, reader, budget, page: StepPage::default() }.build(from)
}

struct PageBuilder<'a> {
    rows: &'a dyn RowReader,
    job: &'a Job,
    workflow: &'a Workflow,
    reader: StepReader,
    budget: PageBudget,
    page: StepPage,
}

impl PageBuilder<'_> {
    fn build(mut self, from: StepCursor) -> StepPage {
        let first = match self.reader {
            StepReader::Viewer(_) => 0,
            StepReader::LeaseHolder => self.workflow.first_step,
        };
        let next = match from {
            StepCursor::Step(position) => self.add_steps(position.max(first)).or_else(|| self.add_children(first, 0)),
            StepCursor::Child(position, _) if position < first => self.add_children(first, 0),
            StepCursor::Child(position, index) => self.add_children(position, index),
        };
        StepPage { next: next.map(|cursor| cursor.to_string()), ..self.page }
    }

    fn id(&self, position: u32) -> StepId {
        StepId { job: self.job.id, position }
    }

    /// Returns the first step that did not fit.
    fn add_steps(&mut self, from: u32) -> Option<StepCursor> {
        let mut next = None;
        scan_steps(self.rows, self.id(from), |position, step| {
            let Some(step) = self.as_seen(step) else { return true };
            let texts = step.name.len() + step.error.as_ref().map_or(0, |error| error.len());
            match self.budget.try_add(texts as u64 + value_bytes(step.result.as_ref())) {
                true => self.page.steps.push(self.describe_step(step)),
                false => next = Some(StepCursor::Step(position)),
            }
            next.is_none()
        });
        next
    }

    /// Adds children, starting at one child of the step at `position`. Returns the first child that did not fit.
    fn add_children(&mut self, mut position: u32, mut index: u32) -> Option<StepCursor> {
        loop {
            if let Some(step) = self.step_with_visible_children(position)
                && let Some(next) = self.add_children_of(&step, position, index)
            {
                return Some(next);
            }
            // Seeking to the next step avoids reading hidden children.
            position = self.next_step_with_children(position)?;
            index = 0;
        }
    }

    /// A lease holder sees the children of a step only together with the step's outcome.
    fn step_with_visible_children(&self, position: u32) -> Option<Step> {
        let step = self.as_seen(*read_step(self.rows, self.id(position))?)?;
        (matches!(self.reader, StepReader::Viewer(_)) || step.order.is_some()).then_some(step)
    }

    /// Adds the children of one step. Returns the first child that did not fit.
    fn add_children_of(&mut self, step: &Step, position: u32, first_index: u32) -> Option<StepCursor> {
        let mut next = None;
        scan_children(self.rows, (self.id(position), first_index), |(step_position, index), child, outcome| {
            if step_position != position {
                return false;
            }
            let bytes = step.name.len() as u64 + outcome.as_ref().map_or(0, |outcome| outcome.bytes());
            if !self.budget.try_add(bytes) {
                next = Some(StepCursor::Child(position, index));
                return false;
            }
            self.page.children.push(describe_child(step, index, child, outcome));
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

    /// Hides from a lease holder the steps that it must send again, and the outcomes that belong to a later run.
    fn as_seen(&self, step: Step) -> Option<Step> {
        match self.reader {
            StepReader::Viewer(_) => Some(step),
            StepReader::LeaseHolder if step.status.is_void() => None,
            StepReader::LeaseHolder if step.order.is_some_and(|order| !self.workflow.is_visible(order)) => {
                Some(Step { status: StepStatus::Waiting, order: None, result: None, ended_at: None, ..step })
            }
            StepReader::LeaseHolder => Some(step),
        }
    }

    fn describe_step(&self, step: Step) -> StepRecord {
        let until = match self.reader {
            StepReader::Viewer(now) if step.status == StepStatus::Waiting => {
                step.deadline.map(|at| WallMs(now.wall.0.saturating_add(at.0.saturating_sub(now.cluster.0))))
            }
            _ => None,
        };
        StepRecord {
            op: step.op,
            name: step.name,
            step_type: step.step_type,
            status: step.status,
            order: step.order,
            result: step.result.as_ref().and_then(raw_value),
            error: step.error,
            children: (step.step_type == StepType::Children).then_some(step.children),
            signal: step.signal,
            until,
            started_at: step.started_at,
            ended_at: step.ended_at,
        }
    }
}

fn describe_child(step: &Step, index: u32, child: Child, outcome: Option<Box<ChildOutcome>>) -> ChildRecord {
    let record = ChildRecord { op: step.op, step: step.name.clone(), index, id: child.id, ..ChildRecord::default() };
    let Some(outcome) = outcome else { return record };
    ChildRecord {
        status: Some(outcome.status.into()),
        result: outcome.result.as_ref().and_then(raw_value),
        fail_reason: outcome.fail_reason,
        error: outcome.error,
        run_ms: outcome.run_ms,
        ..record
    }
}
