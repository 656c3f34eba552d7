//! Warns if a submission with `once` keeps a job whose inputs have changed (docs/reference/jobs.md, Replaced jobs).

use std::{collections::BTreeMap, sync::Arc};

use raftq_core::{
    State,
    query::declared_inputs::{DeclaredInputs, LineIdentity, has_had_its_run},
    rows::RowReader,
};
use raftq_raft::StateView;
use raftq_types::{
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
        let names = self.ids_by_name();
        let mut stale = Vec::new();
        for &position in reused {
            let (Some(spec), Some(id)) = (&self.specs[position], self.ids[position]) else { continue };
            let found = read::read_job(view, id, &[]);
            let Some(mut details) = found.value else { continue };
            if scope.is_some_and(|scope| scope.is_enforced() && !scope.is_visible(&*found.rows, &mut details)) {
                continue;
            }

            let inputs: Vec<JobRef> = spec.awaited().filter_map(|on| self.resolve(position, on, &names)).collect();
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
             change, omit the unique key, or submit it in a table or a file with --key"
        ))
    }

    fn ids_by_name(&self) -> BTreeMap<&str, JobId> {
        let lines = self.specs.iter().zip(&self.ids).rev();
        lines.filter_map(|(spec, id)| Some((spec.as_ref()?.batch_name.as_deref()?, (*id)?))).collect()
    }

    fn resolve(&self, position: usize, on: &JobRef, names: &BTreeMap<&str, JobId>) -> Option<JobRef> {
        match on {
            JobRef::Id(_) | JobRef::Group(_) => Some(on.clone()),
            JobRef::Back(distance) => self.ids[position.checked_sub(*distance as usize)?].map(JobRef::Id),
            JobRef::Named(name) => names.get(&**name).copied().map(JobRef::Id),
        }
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
