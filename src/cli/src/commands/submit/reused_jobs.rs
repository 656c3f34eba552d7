//! Warns if a list without `--key` reuses a job whose output may have been overwritten (docs/guides/pipelines.md, Run a
//! pipeline again).
//!
//! Without a key, an edited line is an unrelated job, so undoing the edit finds the first job again. Only the user knows
//! whether a newer job was another version of that line, so this module names such jobs and changes nothing.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use futures::TryStreamExt;
use raftq_api::{Field, Spec, endpoints::JobListQuery};
use raftq_types::job::QUEUE_DEFAULT;

use super::repair::list_ids;
use crate::{context::CliContext, error::CliError, requests::job_json::JobJson};

/// The maximum number of scopes to search separately, because each takes a request.
const SCOPES_MAX: usize = 10;

/// Where other versions of a line would be.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    Group(Arc<str>),
    Queue(Arc<str>),
    Cluster,
}

#[derive(Default)]
pub struct ReusedJobs<'a> {
    /// The oldest finished job that the list reuses in each scope.
    pub oldest: BTreeMap<Scope, u64>,
    pub listed_ids: HashSet<u64>,
    pub listed_keys: HashSet<&'a str>,
}

impl Scope {
    pub fn of(spec: &Spec) -> Self {
        match spec.groups.first() {
            Some(group) => Self::Group(group.clone()),
            None => Self::Queue(spec.queue.clone().unwrap_or_else(|| QUEUE_DEFAULT.into())),
        }
    }
}

impl ReusedJobs<'_> {
    pub async fn warn_if_doubtful(mut self, context: &CliContext) {
        if self.oldest.len() > SCOPES_MAX {
            self.oldest = self.oldest.values().min().map(|id| (Scope::Cluster, *id)).into_iter().collect();
        }

        for (scope, oldest) in &self.oldest {
            let newer = match self.newer_jobs(context, scope, *oldest).await {
                Ok(ids) if ids.is_empty() => continue,
                Ok(ids) => list_ids(&ids),
                // The list was submitted, so this must not fail the command.
                Err(failure) => format!("cannot list them: {failure}"),
            };
            return context.output.note(&format!(
                "the output of kept jobs may be stale if newer jobs outside this list ({newer}) write the same files; \
                 after undoing an edit, run its job again with `raftq rerun`, or track edits with --key"
            ));
        }
    }

    /// Returns some of the jobs that are newer than job `after`, and belong to no line.
    async fn newer_jobs(&self, context: &CliContext, scope: &Scope, mut after: u64) -> Result<Vec<u64>, CliError> {
        // A list's IDs are mostly consecutive, so few of its own jobs have to be read.
        while self.listed_ids.contains(&(after + 1)) {
            after += 1;
        }

        let mut query = JobListQuery {
            filter: Some(format!("id > {after}")),
            archived: Some(true),
            fields: Some(Field::join(&[Field::Id, Field::Unique])),
            ..JobListQuery::default()
        };
        match scope {
            Scope::Group(group) => query.group = Some(group.to_string()),
            Scope::Queue(queue) => query.queue = Some(queue.to_string()),
            Scope::Cluster => {}
        }

        let mut pages = Box::pin(context.list_jobs::<JobJson>(query));
        while let Some(mut page) = pages.try_next().await? {
            page.retain(|job| job.unique.as_deref().is_none_or(|key| !self.listed_keys.contains(key)));
            if !page.is_empty() {
                return Ok(page.iter().map(JobJson::id).collect());
            }
        }
        Ok(Vec::new())
    }
}
