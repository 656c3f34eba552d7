//! Warns if a submission with `once` keeps a job whose inputs have changed (docs/reference/jobs.md, Replaced jobs).

use std::sync::Arc;

use raftq_core::{
    State,
    query::declared_inputs::{DeclaredInputs, LineIdentity, has_had_its_run},
    rows::RowReader,
};
use raftq_raft::StateView;
use raftq_types::{
    batch::{BatchNames, resolve_position},
    ids::JobId,
    job::{Job, JobRef, Origin, Spec},
};

use super::read;
use crate::views::read_scope::ReadScope;

/// The lines of a committed submission, by position.
pub struct SubmittedLines {
    pub specs: Vec<Option<Arc<Spec>>>,
    pub ids: Vec<Option<JobId>>,
}

impl SubmittedLines {
    /// Examines the lines at these positions, which have found existing jobs. Call this on a blocking thread.
    pub fn warning(&self, view: &StateView, scope: Option<&ReadScope>, reused: &[usize]) -> Option<String> {
        let names = self.names();
        let mut stale = Vec::new();
        for &position in reused {
            let (Some(spec), Some(id)) = (&self.specs[position], self.ids[position]) else { continue };
            let found = read::read_job(view, id, &[]);
            let Some(mut details) = found.value else { continue };
            if scope.is_some_and(|scope| scope.is_enforced() && !scope.is_visible(&*found.rows, &mut details)) {
                continue;
            }

            let resolve = |on: &JobRef| match on {
                JobRef::Group(_) => Some(on.clone()),
                _ => self.job_of(position, on, &names).map(JobRef::Id),
            };
            let inputs: Vec<JobRef> = spec.awaited().filter_map(resolve).collect();
            if view.with_state(|reading| is_stale(reading.state(), &**reading.rows(), &details.job, spec, &inputs)) {
                stale.push(id);
            }
        }

        let jobs = match stale[..] {
            [] => return None,
            [id] => format!("job {id}"),
            [id, ..] => format!("job {id} and {} more", stale.len() - 1),
        };
        Some(format!(
            "the inputs of {jobs} have changed, but a unique key runs only once; to repeat a job whenever its inputs \
             change, name it with --key instead"
        ))
    }

    pub fn names(&self) -> BatchNames<'_> {
        let lines = self.specs.iter().enumerate().rev();
        lines.filter_map(|(position, spec)| Some((spec.as_ref()?.batch_name.as_deref()?, position))).collect()
    }

    /// Returns the job that a dependency of the line at this position means.
    pub fn job_of(&self, position: usize, on: &JobRef, names: &BatchNames) -> Option<JobId> {
        if let JobRef::Id(id) = on { Some(*id) } else { self.ids[resolve_position(on, position, names)?] }
    }
}

/// Returns whether a line needs the comparison. Most do not, and then cost no read.
pub fn can_be_stale(line: &Spec) -> bool {
    line.awaited().next().is_some() && LineIdentity::of(line) == LineIdentity::Key
}

fn is_stale(state: &State, rows: &dyn RowReader, job: &Job, line: &Spec, inputs: &[JobRef]) -> bool {
    let current = inputs.iter().map(|on| match on {
        JobRef::Id(id) => JobRef::Id(state.holder_of_place(rows, *id).unwrap_or(*id)),
        on => on.clone(),
    });
    let declared = DeclaredInputs {
        inputs: current.collect(),
        is_keyed: false,
        owner: state.batch_owner(line.submitted_by.as_deref()),
        sender: if let Some(Origin::RunningJob(sender)) = line.origin { Some(sender) } else { None },
    };
    has_had_its_run(job, LineIdentity::of(line), state.rules()) && declared.differ_from(state, rows, job)
}
