//! Notices when a submission replaces or removes the jobs of another directory, which may be another project.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use raftq_api::{
    CancelRequest, JobId,
    endpoints::{CancelJob, ExistingJob, KeyKind},
};
use raftq_types::error_code::ErrorCode;

use super::KeyedPlan;
use crate::{
    commands::submit::{plan::read_dependents, repair::list_ids, table::TableJobs},
    context::CliContext,
    error::CliError,
    output::{confirm, format::pluralize},
    spec_args::cwd::resolve_working_dir,
};

/// The directories in which the submitted jobs run.
#[derive(Default)]
pub struct Directories {
    paths: BTreeSet<PathBuf>,
    /// Whether `--cwd` has a placeholder.
    depend_on_rows: bool,
}

/// The directories that belong to the submitter's project.
struct Project {
    exact: BTreeSet<PathBuf>,
    /// If jobs have their own directories, that of a removed job is below one of these.
    roots: BTreeSet<PathBuf>,
}

/// The jobs of other directories that a submission displaces.
pub(super) struct Takeover {
    ids: BTreeSet<JobId>,
    directories: BTreeSet<PathBuf>,
    project: Project,
    pub warning: String,
}

impl Directories {
    pub fn of_table(table: &TableJobs) -> Self {
        let mut directories = Self { depend_on_rows: table.varying_directory.is_some(), ..Self::default() };
        if directories.depend_on_rows {
            (0..table.count()).for_each(|row| directories.add(table.spec(row).ok().and_then(|spec| spec.cwd)));
        } else {
            directories.add(table.template.spec.cwd.clone());
        }
        directories
    }

    pub fn add(&mut self, directory: Option<String>) {
        self.paths.extend(directory.map(PathBuf::from));
    }
}

impl Project {
    fn new(current: &Path, directories: &Directories) -> Self {
        let current = canonical(current);
        let mut exact: BTreeSet<PathBuf> = directories.paths.iter().map(|path| canonical(path)).collect();

        let mut roots = BTreeSet::new();
        if directories.depend_on_rows || exact.len() > 1 {
            roots.extend(
                exact.iter().filter(|path| **path != current).filter_map(|path| Some(path.parent()?.to_owned())),
            );
            roots.insert(current.clone());
        }
        exact.insert(current);
        Self { exact, roots }
    }

    fn contains(&self, directory: &Path) -> bool {
        let directory = canonical(directory);
        self.exact.contains(&directory) || directory.ancestors().any(|path| self.roots.contains(path))
    }
}

impl KeyedPlan {
    /// Returns the directory of one of these jobs that does not belong to this project.
    pub(super) fn other_directory<'a>(&self, jobs: &'a [ExistingJob]) -> Option<&'a str> {
        let project = Project::new(Path::new(&current_directory()), &self.list.directories);
        let directories: BTreeSet<&str> = jobs.iter().filter_map(|job| job.directory.as_deref()).collect();
        directories.into_iter().find(|directory| !project.contains(Path::new(directory)))
    }

    pub(super) fn takeover(&self) -> Option<Takeover> {
        let displaced = self.displaced();
        let mut directories: BTreeSet<PathBuf> =
            displaced.iter().filter_map(|job| job.directory.as_ref()).map(PathBuf::from).collect();
        directories.first()?;

        let current = current_directory();
        let project = Project::new(Path::new(&current), &self.list.directories);
        directories.retain(|directory| !project.contains(directory));

        let is_moved = |directory: &String| directories.contains(Path::new(directory));
        let moved = displaced.iter().filter(|job| job.directory.as_ref().is_some_and(is_moved));
        let ids: BTreeSet<JobId> = moved.map(|job| job.id).collect();

        let only_path = self.list.directories.paths.first().filter(|_| self.list.directories.paths.len() == 1);
        let warning = format!(
            "this submission for {} replaces or removes {} of {}{}; if that is another project, use another group",
            only_path.map_or(Path::new(&current), PathBuf::as_path).display(),
            pluralize(ids.len() as u64, "job"),
            directories.first()?.display(),
            if directories.len() > 1 { " and other directories" } else { "" },
        );
        Some(Takeover { ids, directories, project, warning })
    }

    /// Warns of a takeover. Returns whether to proceed. The other project's waiting jobs would receive this project's
    /// results, so they are canceled.
    pub(super) async fn take_over(&self, context: &CliContext) -> Result<bool, CliError> {
        let Some(takeover) = self.takeover() else { return Ok(true) };
        context.output.note(&takeover.warning);
        if confirm::is_interactive() && !confirm::confirm_prompt(context, "take over these jobs")? {
            return Ok(false);
        }

        let dependents = takeover.dependents(context, &self.list.groups[0]).await?;
        let reason = Some("a submission from another directory has taken over its inputs".into());
        let request = CancelRequest { kill: true, reason, ..CancelRequest::default() };
        for id in dependents.iter().rev() {
            match context.request(CancelJob(JobId(*id))).body(&request).send().await {
                // The job has ended in the meantime.
                Err(failure) if is_job_ended_error(&failure) => {}
                response => drop(response?),
            }
        }

        if !dependents.is_empty() {
            let count = pluralize(dependents.len() as u64, "job");
            context.output.note(&format!("canceled {count} that waited for them ({})", list_ids(&dependents)));
        }
        Ok(true)
    }
}

impl Takeover {
    /// Returns the other project's jobs that depend on the displaced jobs.
    async fn dependents(&self, context: &CliContext, group: &str) -> Result<Vec<u64>, CliError> {
        let is_theirs = |directory: &Path| {
            self.directories.iter().any(|other| other.starts_with(directory) || directory.starts_with(other))
                && !self.project.contains(directory)
        };

        let ids: Vec<JobId> = self.ids.iter().copied().collect();
        let mut dependents = read_dependents(context, group, &ids, KeyKind::Table).await?;
        dependents.retain(|job| {
            !self.ids.contains(&job.id) && job.directory.as_ref().is_some_and(|path| is_theirs(Path::new(path)))
        });
        Ok(dependents.iter().map(|job| job.id.0).collect())
    }
}

fn current_directory() -> String {
    resolve_working_dir(None).map_or_else(|_| "/".to_owned(), |directory| directory.path)
}

/// Resolves links, because a project can be reached through several paths.
fn canonical(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// Returns whether a cancel was rejected because the job has ended.
fn is_job_ended_error(failure: &CliError) -> bool {
    failure.rejection().is_some_and(|error| error.code == ErrorCode::Finished || error.code == ErrorCode::NotFound)
}
