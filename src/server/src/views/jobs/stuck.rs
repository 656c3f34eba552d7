//! Finds the blocked jobs for which nothing that they need can run, so that a wait for them can end.

use std::collections::HashMap;

use raftq_api::endpoints::StuckJob;
use raftq_core::State;
use raftq_types::{ids::JobId, job::Suspension};

use crate::views::{redaction::Redaction, stepwise::Stepwise};

/// After this many steps, the remaining jobs are left to the client's next request.
const STEPS_MAX: usize = 1_000_000;

/// A suspended job. A failure comes first, because it can have caused the holds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Failed(JobId),
    OnHold(JobId),
    Unschedulable(JobId),
}

#[derive(Clone, Copy)]
enum Verdict {
    /// The job is being examined, or waits only for such jobs. A callback ignores a descendant that waits for it.
    Open,
    CanProceed,
    Stuck(Cause),
}

/// A depth-first search, whose verdicts also serve the later jobs of the request.
#[derive(Default)]
struct Search {
    verdicts: HashMap<JobId, Verdict>,
    path: Vec<BlockedJob>,
    steps: usize,
}

struct BlockedJob {
    id: JobId,
    unexamined: Vec<JobId>,
    cause: Option<Cause>,
}

/// Returns those of the jobs that the token can see and that still wait for a dependency of any op.
pub fn with_pending_dependencies(view: &impl Stepwise, ids: &[JobId], redaction: &Redaction) -> Vec<JobId> {
    view.select(ids, |state, rows, id| {
        let is_pending = state.dependencies(*id).iter().any(|dependency| dependency.is_pending());
        (is_pending && redaction.is_job_visible(rows, state.job(*id)?)).then_some(*id)
    })
}

pub fn find(view: &impl Stepwise, ids: &[JobId], redaction: &Redaction) -> Vec<StuckJob> {
    let mut search = Search::default();
    let mut unexamined = ids.iter();
    view.repeat(|state, _| {
        if search.step(state).is_none() {
            let id = unexamined.next().filter(|_| search.steps < STEPS_MAX)?;
            search.visit(state, *id);
        }
        Some(())
    });

    view.select(ids, |state, rows, &id| {
        let Verdict::Stuck(cause) = *search.verdicts.get(&id)? else { return None };
        let (cause, problem) = match cause {
            Cause::Failed(cause) => (cause, "has failed"),
            Cause::OnHold(cause) => (cause, "is on hold"),
            Cause::Unschedulable(cause) => (cause, "is too large for every worker"),
        };

        // The cause may have been retried during the search.
        let job = state.job(cause).filter(|job| job.id != id && job.wait.suspension.is_some())?;
        Some(if redaction.is_job_visible(rows, job) {
            StuckJob { id, cause: Some(cause), message: format!("job {id} waits for job {cause}, which {problem}") }
        } else {
            StuckJob { id, cause: None, message: format!("job {id} waits for a job that cannot run") }
        })
    })
}

impl Search {
    /// Examines one prerequisite of the last job of the path. Returns `None` if the path is empty.
    fn step(&mut self, state: &State) -> Option<()> {
        let job = self.path.last_mut()?;
        self.steps += 1;
        let Some(&next) = job.unexamined.last() else {
            self.verdicts.insert(job.id, job.cause.map_or(Verdict::Open, Verdict::Stuck));
            self.path.pop();
            return Some(());
        };

        match self.verdicts.get(&next).copied() {
            None => self.visit(state, next),
            Some(Verdict::CanProceed) => {
                self.verdicts.extend(self.path.drain(..).map(|job| (job.id, Verdict::CanProceed)));
            }
            Some(Verdict::Open) => drop(job.unexamined.pop()),
            Some(Verdict::Stuck(cause)) => {
                job.cause = Some(job.cause.map_or(cause, |other| other.min(cause)));
                job.unexamined.pop();
            }
        }
        Some(())
    }

    fn visit(&mut self, state: &State, id: JobId) {
        if !self.verdicts.contains_key(&id) {
            let verdict = self.judge_or_enter(state, id);
            self.verdicts.insert(id, verdict);
        }
    }

    fn judge_or_enter(&mut self, state: &State, id: JobId) -> Verdict {
        // The outcome of a finished job is about to be delivered.
        let Some(job) = state.job(id) else { return Verdict::CanProceed };
        match job.wait.suspension {
            Some(Suspension::Failed) => return Verdict::Stuck(Cause::Failed(id)),
            Some(Suspension::OnHold) => return Verdict::Stuck(Cause::OnHold(id)),
            Some(Suspension::Unschedulable) => return Verdict::Stuck(Cause::Unschedulable(id)),
            None => {}
        }

        let Some(unexamined) = state.prerequisites(job).filter(|jobs| !jobs.is_empty()) else {
            return Verdict::CanProceed;
        };
        self.steps += unexamined.len();
        self.path.push(BlockedJob { id, unexamined, cause: None });
        Verdict::Open
    }
}
