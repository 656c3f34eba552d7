//! Reruns several jobs with one request per job, in dependency order. A failure can leave a chain incomplete.

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt;
use raftq_api::{
    Depends, ErrorBody, FinalStatuses, JobId, JobRef, RerunRequest, RerunResult,
    endpoints::{JobListQuery, RerunJob},
    full::{Field, JobRecord},
};
use raftq_types::error_code::ErrorCode;

use super::sentences::is_unknown_field;
use crate::{
    context::CliContext,
    error::{CliError, ExitKind, exit_for_code},
    parse::selector::join_ids,
    requests::pagination::PAGE_MAX,
};

/// The maximum number of dependencies per job.
const DEPENDS_MAX: usize = 100;
/// The maximum number of jobs that a message lists.
const LISTED_MAX: usize = 20;

/// Returns the result for each of `ids`, in order.
pub async fn rerun_each(context: &CliContext, ids: &[JobId]) -> Result<Vec<RerunResult>, CliError> {
    let mut reruns = RerunBatch::read(context, ids).await?;
    let mut results = Vec::new();
    for id in ids {
        let rerun =
            reruns.rerun_with_dependencies(context, *id).await.map_err(|failure| reruns.add_progress(failure))?;
        results.push(RerunResult { of: *id, ok: rerun.is_ok(), id: rerun.as_ref().ok().copied(), error: rerun.err() });
    }
    Ok(results)
}

/// The new job's ID, or the error that prevented the rerun.
type Rerun = Result<JobId, ErrorBody>;

/// The jobs that are rerun together.
#[derive(Default)]
struct RerunBatch {
    /// The dependencies of each job, across all of its ops.
    depends: BTreeMap<JobId, Vec<Depends>>,
    members: BTreeMap<String, BTreeSet<JobId>>,
    done: BTreeMap<JobId, Rerun>,
    /// The IDs processed so far. A job that is listed twice runs twice.
    taken: BTreeSet<JobId>,
}

impl RerunBatch {
    async fn read(context: &CliContext, ids: &[JobId]) -> Result<Self, CliError> {
        let mut reruns = Self::default();
        for chunk in ids.chunks(PAGE_MAX).filter(|_| ids.len() > 1) {
            let query = JobListQuery {
                ids: Some(join_ids(chunk.iter().map(|id| &id.0))),
                fields: Some(Field::join(&[Field::Id, Field::Groups, Field::Ops])),
                ..JobListQuery::default()
            };
            let jobs: Vec<JobRecord> = context.list_jobs(query).try_concat().await?;
            for job in jobs.into_iter().filter(|job| !job.ops.is_empty()) {
                job.groups.into_iter().for_each(|group| _ = reruns.members.entry(group).or_default().insert(job.id));
                reruns.depends.insert(job.id, job.ops.into_iter().flat_map(|op| op.depends).collect());
            }
        }
        Ok(reruns)
    }

    /// Reruns the job after its dependencies within the set. Dependencies cannot form cycles.
    async fn rerun_with_dependencies(&mut self, context: &CliContext, id: JobId) -> Result<Rerun, CliError> {
        if !self.taken.insert(id) {
            self.done.remove(&id);
        }

        // This is a depth-first search. A job is submitted on its second visit, after its dependencies.
        let mut path = vec![id];
        let mut visited = BTreeSet::new();
        while let Some(next) = path.pop() {
            if self.done.contains_key(&next) {
                continue;
            }
            if visited.insert(next) {
                path.push(next);
                path.extend(
                    self.dependencies(next).filter(|on| !self.done.contains_key(on) && !visited.contains(on)).rev(),
                );
            } else {
                let rerun = self.submit(context, next).await?;
                self.done.insert(next, rerun);
            }
        }
        Ok(self.done[&id].clone())
    }

    /// Adds the jobs that were already resubmitted to the error, because retrying the command would run them twice.
    fn add_progress(&self, failure: CliError) -> CliError {
        let mut done = self.done.iter().filter_map(|(of, new)| Some(format!("{of} as {}", new.as_ref().ok()?)));
        let named: Vec<String> = done.by_ref().take(LISTED_MAX).collect();
        let more =
            Some(done.count()).filter(|more| *more > 0).map(|more| format!(", and {more} more")).unwrap_or_default();
        if named.is_empty() {
            failure
        } else {
            failure.with_progress(format!("already rerun: {}{more}", named.join(", ")))
        }
    }

    fn dependencies(&self, id: JobId) -> impl DoubleEndedIterator<Item = JobId> {
        self.depends.get(&id).into_iter().flatten().flat_map(move |depends| self.dependency_targets(id, &depends.on))
    }

    /// Returns the jobs in the set that a dependency of job `id` refers to.
    fn dependency_targets(&self, id: JobId, on: &JobRef) -> Vec<JobId> {
        match on {
            JobRef::Id(on) => Vec::from_iter(self.depends.contains_key(on).then_some(*on)),
            JobRef::Group(group) => {
                self.members.get(&**group).into_iter().flat_map(|all| all.range(..id)).copied().collect()
            }
            JobRef::Back(_) | JobRef::Named(_) => Vec::new(),
        }
    }

    async fn submit(&self, context: &CliContext, id: JobId) -> Result<Rerun, CliError> {
        if let Some(on) = self.dependencies(id).find(|on| matches!(self.done.get(on), Some(Err(_)))) {
            return Ok(Err(ErrorBody::new(
                ErrorCode::Conflict.as_str(),
                format!("cannot rerun the job: its dependency {on} was not rerun"),
            )));
        }

        // A group also includes old buried jobs, so use the group only if there are too many jobs to list by ID.
        let can_list_all = self.dependencies(id).count() <= DEPENDS_MAX;
        let remap = |original: &Depends| {
            let targets = self.dependency_targets(id, &original.on);
            let is_group = matches!(original.on, JobRef::Group(_));
            if is_group && !can_list_all {
                return Vec::from_iter((!targets.is_empty()).then(|| original.clone()));
            }
            let accept =
                if is_group { FinalStatuses { success: true, error: true, canceled: true } } else { original.accept };
            let new = targets.iter().filter_map(|on| self.done.get(on)?.as_ref().ok());
            new.map(|new| Depends { on: JobRef::Id(*new), accept }).collect()
        };
        let request = RerunRequest { depends: self.depends.get(&id).into_iter().flatten().flat_map(remap).collect() };

        let mut response = context.request(RerunJob(id)).body(&request).send().await;
        if response
            .as_ref()
            .is_err_and(|failure| failure.rejection().is_some_and(|error| is_unknown_field(error, "depends")))
        {
            context
                .output
                .note(&format!("job {id} is rerun without its dependencies, because the node runs an older version"));
            response = context.request(RerunJob(id)).send().await;
        }

        match response {
            Ok(new) => Ok(Ok(new.id.unwrap_or_default())),
            Err(failure) => failure.rejection().filter(|error| is_job_error(error)).cloned().map(Err).ok_or(failure),
        }
    }
}

/// Returns whether the error affects only one job, so that the other jobs can still be rerun.
pub fn is_job_error(error: &ErrorBody) -> bool {
    let is_of_other = error.details.get("reason").is_some_and(|reason| reason == "submitter");
    is_of_other || exit_for_code(&error.code) == ExitKind::Failed
}
