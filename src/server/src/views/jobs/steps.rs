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

use super::page::{PAGE_ENTRIES_MAX, PageRoom};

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
    let room = PageRoom { entries: PAGE_ENTRIES_MAX, bytes: limits::GRANTED_STEP_BYTES_MAX };
    let reader = StepReader::LeaseHolder;
    Some(PageBuilder { rows, job, workflow, reader, room, page: StepPage::default() }.build(StepCursor::default()))
}

pub fn read_page(rows: &dyn RowReader, job: &Job, reader: StepReader, from: StepCursor, limit: usize) -> StepPage {
    let Some(workflow) = job.workflow() else { return StepPage::default() };
    let room = PageRoom::new(limit);
    PageBuilder { rows, job, workflow, reader, room, page: StepPage::default() }.build(from)
}

struct PageBuilder<'a> {
    rows: &'a dyn RowReader,
    job: &'a Job,
    workflow: &'a Workflow,
    reader: StepReader,
    room: PageRoom,
    page: StepPage,
}

impl PageBuilder<'_> {
    fn build(mut self, from: StepCursor) -> StepPage {
        let first = match self.reader {
            StepReader::Viewer(_) => 0,
            StepReader::LeaseHolder => self.workflow.first_step,
        };
        let next = match from {
            StepCursor::Step(position) => self.add_steps(position.max(first)).or_else(|| self.add_children((first, 0))),
            StepCursor::Child(position, index) => self.add_children((position, index).max((first, 0))),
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
            match self.room.take(texts as u64 + value_bytes(step.result.as_ref())) {
                true => self.page.steps.push(self.describe_step(step)),
                false => next = Some(StepCursor::Step(position)),
            }
            next.is_none()
        });
        next
    }

    /// Returns the first child that did not fit. Each scan covers one step, so hidden children are never read.
    fn add_children(&mut self, from: (u32, u32)) -> Option<StepCursor> {
        let (mut resume, mut next) = (Some(from), None);
        while let Some((position, index)) = resume.take() {
            let step = read_step(self.rows, self.id(position)).and_then(|step| self.as_seen(*step));
            let step = step.filter(|step| matches!(self.reader, StepReader::Viewer(_)) || step.order.is_some());
            scan_children(self.rows, (self.id(position), index), |(of, index), child, outcome| {
                match &step {
                    _ if of != position => resume = Some((of, 0)),
                    None => resume = position.checked_add(1).map(|position| (position, 0)),
                    Some(step)
                        if self.room.take(step.name.len() as u64 + outcome.as_ref().map_or(0, |it| it.bytes())) =>
                    {
                        self.page.children.push(describe_child(step, index, child, outcome));
                        return true;
                    }
                    Some(_) => next = Some(StepCursor::Child(position, index)),
                }
                false
            });
        }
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
