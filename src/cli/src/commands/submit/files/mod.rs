//! `--input` and `--output`: runs a keyed job again because of its files (docs/reference/files.md).
//!
//! The cluster stores a record with each job, but only the CLI reads the files. `declared` collects the paths of each
//! line, with the scripts that `programs` and `shell_commands` find. `writers` knows which of them come from upstream
//! jobs, `digests` reads the others, and this module compares the result with the stored records.

mod declared;
mod digests;
mod paths;
mod programs;
mod shell_commands;
mod writers;

use std::{
    collections::{BTreeMap, HashSet},
    path::Path,
    sync::Arc,
};

use raftq_api::endpoints::{FileRecord, InputVersion, ReplaceReason, RowPlan, RowVersion};

pub use self::{declared::FileArgs, programs::programs_of};
use self::{declared::JobFiles, digests::Digests, paths::Paths, writers::Writers};
use super::keyed::Purpose;
use crate::{context::CliContext, error::CliError, output::format::pluralize};

/// The number of files of each kind that the plan of a submission names, and that a dry run names.
const FILES_LISTED_MAX: usize = 3;
const DRY_RUN_FILES_LISTED_MAX: usize = 100;
/// The digest of an input that counts through the job that writes it. Only adding or removing that input is a change.
const UPSTREAM_DIGEST: &str = "upstream";

#[derive(Default)]
pub struct FilePlan {
    paths: Paths,
    jobs: Vec<JobFiles>,
    /// The outputs that were declared with a trailing slash.
    output_directories: HashSet<Arc<str>>,
    /// One record per line.
    records: Vec<FileRecord>,
    /// The lines whose jobs have another record, or none.
    unrecorded: HashSet<usize>,
    /// Why a line runs again.
    changes: BTreeMap<usize, String>,
    /// The inputs that count through the jobs that write them.
    upstream: Vec<Arc<str>>,
}

impl FilePlan {
    /// Reads the files, and marks the versions whose jobs are outdated. `rows` has the plan without regard to files.
    /// Returns whether any job is outdated.
    pub async fn compare(
        &mut self,
        context: &CliContext,
        rows: &[RowPlan],
        versions: &mut [RowVersion],
    ) -> Result<bool, CliError> {
        self.examine_owned_files(rows);
        let jobs = std::mem::take(&mut self.jobs);
        let writers = Box::pin(Writers::read(context, &jobs, &mut self.paths)).await?;
        let mut digests = Digests::new(digests::cache_directory());
        for (position, (job, row)) in jobs.iter().zip(rows).enumerate() {
            let record = self.examine(position, job, row, &writers, &mut digests).map_err(|cause| job.error(&cause))?;
            if row.files.as_deref() != Some(&record) {
                self.unrecorded.insert(position);
            }
            self.records.push(record);
            versions[position].is_outdated = self.changes.contains_key(&position);
        }
        Ok(!self.changes.is_empty())
    }

    /// Returns the JSON of the record with which to submit a line.
    pub fn record(&self, position: usize) -> Option<String> {
        self.records.get(position).map(|record| serde_json::to_string(record).expect("records encode"))
    }

    /// Returns whether the line's job already has this submission's record.
    pub fn is_recorded(&self, position: usize) -> bool {
        !self.unrecorded.contains(&position)
    }

    pub fn reason(&self, position: usize) -> Option<String> {
        self.changes.get(&position).cloned()
    }

    /// Lists the tracked files.
    pub fn note(&self, purpose: Purpose) -> Option<String> {
        let limit = if purpose == Purpose::DryRun { DRY_RUN_FILES_LISTED_MAX } else { FILES_LISTED_MAX };
        let inputs = self.records.iter().flat_map(|record| &record.inputs);
        let inputs = inputs.filter(|input| is_compared(input)).map(|input| &input.path);
        let outputs = self.records.iter().flat_map(|record| &record.outputs);

        let parts = [
            self.list("input", inputs, limit),
            self.list("upstream file", self.upstream.iter(), limit),
            self.list("output", outputs, limit),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        (!parts.is_empty()).then(|| format!("tracking {}", parts.join(", ")))
    }

    /// Notes the lines whose jobs have submitted outdated work. Only running such a job again can submit that work again.
    fn examine_owned_files(&mut self, rows: &[RowPlan]) {
        let owners =
            rows.iter().enumerate().filter_map(|(position, row)| Some((position, row.owned_files.as_deref()?)));
        let written = owners.clone().flat_map(|(_, files)| &files.written);
        let writers = Writers::of_files(written.map(|file| self.paths.resolve(None, file)));
        let mut digests = Digests::new(digests::cache_directory());

        for (position, files) in owners {
            // A file that cannot be checked may have been temporary, or may exist only on the worker.
            let has_changed =
                |input: &&InputVersion| digests.of_input(&input.path, &writers).is_ok_and(|now| now != input.digest);
            let changed = files.inputs.iter().filter(|input| is_compared(input)).find(has_changed);
            let changed = changed.map(|input| (&input.path, "has changed"));
            let missing = files.outputs.iter().find(|path| self.paths.output_exists(path) == Ok(false));

            if let Some((path, change)) = changed.or(missing.map(|path| (path, "is missing"))) {
                self.changes.insert(
                    position,
                    format!("{}, a file of a job that it has submitted, {change}", self.paths.show(path)),
                );
            }
        }
    }

    /// Returns the record of one line, and notes why its job is outdated.
    fn examine(
        &mut self,
        position: usize,
        job: &JobFiles,
        row: &RowPlan,
        writers: &Writers,
        digests: &mut Digests,
    ) -> Result<FileRecord, String> {
        job.outputs.iter().try_for_each(|path| self.check_output(position, job, path, writers))?;

        let inputs = self.read_inputs(position, job, writers, digests)?;
        let incomplete_job = row.id.filter(|_| self.changes.contains_key(&position));
        let mut record = FileRecord { inputs, outputs: job.outputs.clone(), incomplete_job };

        let mut change = None;
        for path in &job.outputs {
            if !self.paths.output_exists(path)? && row.succeeded == Some(true) && change.is_none() {
                record.incomplete_job = row.id;
                change = Some(format!("{} is missing", self.paths.show(path)));
            }
        }

        let change = row.files.as_deref().and_then(|old| self.changed_input(old, &record)).or(change);
        if let Some(change) = change.filter(|_| row.reason != Some(ReplaceReason::Revision)) {
            self.changes.insert(position, change);
        }
        Ok(record)
    }

    /// Fails if jobs would overwrite each other's file.
    fn check_output(&self, position: usize, job: &JobFiles, path: &Arc<str>, writers: &Writers) -> Result<(), String> {
        let name = self.paths.show(path);
        if job.logs.contains(path) && writers.is_shared_log(path) {
            return Err(format!(
                "cannot track the output {name}: several commands send a stream to it, and each would empty it; give \
                 each its own file, or do not declare a shared log as an output"
            ));
        }

        if !self.output_directories.contains(path)
            && let Some(line) = writers.concurrent_writer(path, position)
            && !Path::new(&**path).is_dir()
        {
            return Err(format!(
                "cannot track the output {name}: line {line} also writes it, so one would overwrite the other; give \
                 each its own file, or end the path with / if it is a directory"
            ));
        }
        Ok(())
    }

    fn read_inputs(
        &mut self,
        position: usize,
        job: &JobFiles,
        writers: &Writers,
        digests: &mut Digests,
    ) -> Result<Vec<InputVersion>, String> {
        let mut upstream = writers.upstream_of(position);
        let mut inputs = Vec::new();

        for path in &job.programs {
            if upstream.writes(path) {
                self.upstream.push(path.clone());
            } else if !writers.is_written_by(path, position) {
                // The user has not declared this file, and it may exist only on the worker.
                inputs.extend(digests.of_file(path).ok().map(|digest| InputVersion { path: path.clone(), digest }));
            }
        }

        for path in &job.inputs {
            if upstream.writes(path) {
                self.upstream.push(path.clone());
                inputs.push(InputVersion { path: path.clone(), digest: UPSTREAM_DIGEST.into() });
                continue;
            }
            let name = self.paths.show(path);
            upstream.check_other_writers(path).map_err(|cause| format!("cannot track the input {name}: {cause}"))?;
            let digest = digests.of_input(path, writers).map_err(|error| paths::input_error(name, &error))?;
            inputs.push(InputVersion { path: path.clone(), digest });
        }

        inputs.sort_unstable();
        inputs.dedup();
        Ok(inputs)
    }

    fn changed_input(&self, old: &FileRecord, new: &FileRecord) -> Option<String> {
        let Some(input) = new.inputs.iter().find(|input| old.inputs.binary_search(input).is_err()) else {
            let removed = old.inputs.iter().find(|input| new.inputs.binary_search(input).is_err())?;
            return Some(format!("{} is no longer an input", self.paths.show(&removed.path)));
        };
        let is_known = old.inputs.iter().any(|other| other.path == input.path);
        Some(format!("{} {}", self.paths.show(&input.path), if is_known { "has changed" } else { "is a new input" }))
    }

    fn list<'p>(&self, noun: &str, paths: impl Iterator<Item = &'p Arc<str>>, limit: usize) -> Option<String> {
        let mut seen = HashSet::new();
        let distinct: Vec<&str> = paths.filter(|path| seen.insert(*path)).map(|path| self.paths.show(path)).collect();

        let listed = distinct[..limit.min(distinct.len())].join(", ");
        let more = if distinct.len() > limit { " and more" } else { "" };
        (!distinct.is_empty()).then(|| format!("{} ({listed}{more})", pluralize(distinct.len() as u64, noun)))
    }
}

fn is_compared(input: &InputVersion) -> bool {
    &*input.digest != UPSTREAM_DIGEST
}
