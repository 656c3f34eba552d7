//! What a list with `--once` or `--key as` does with the existing jobs (docs/reference/tables.md, The plan).
//!
//! The cluster compares each line and its inputs with the line's job. It cannot know which inputs are about to be replaced,
//! so this module marks the lines downstream of a change.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use raftq_api::{
    Depends, Inherited, JobId, JobRef, Spec, SubmitResult,
    endpoints::{RowAction, RowVersion},
    inherited, job_key, text_digest, whole_key,
};
use raftq_types::{job::Json, limits};
use serde_json::json;

use super::{
    batch_deps::depends,
    bulk::BulkOptions,
    job_reader::JobList,
    legacy_keys::{self, LegacyKeys, legacy_digest},
    repair::{self, GROUPS_REPAIRED_MAX},
    reused_jobs::{ReusedJobs, Scope},
    table::{action_taken, compare, describe},
};
use crate::{context::CliContext, error::CliError, output::format::pluralize, requests::legacy};

/// The route requires a group, but unique keys are global.
pub const ANY_GROUP: &str = "list";

#[derive(Default)]
pub struct ListPlan {
    lines: Vec<PlannedLine>,
    /// The position of the line with each `as` name.
    names: HashMap<Box<str>, usize>,
    /// The position of the first line with each unique key.
    keys: HashMap<Arc<str>, usize>,
    /// The number of lines that have a result.
    recorded: usize,
    /// The digest of the environment that all lines inherit.
    environment: Option<Inherited>,
    legacy_environment: Option<Inherited>,
    /// The earlier keys of the lines that have not been compared.
    legacy_keys: LegacyKeys,
    starts_batches: bool,
}

struct PlannedLine {
    number: u64,
    version: RowVersion,
    depends: Vec<Depends>,
    groups: Vec<Arc<str>>,
    scope: Scope,
    job: Option<JobId>,
    is_finished: bool,
    is_repeatable: bool,
    /// `None` if the line was rejected, or has not been compared.
    action: Option<RowAction>,
}

/// Returns the unique key that a node would store. `variables` is the digest of the line's environment.
fn stored_key(spec: &Spec, variables: Option<Inherited>) -> Arc<str> {
    let first_part = spec.unique.clone().unwrap_or_else(|| job_key(spec).into());
    let keyed = Spec { unique: Some(first_part.clone()), environment: None, ..spec.clone() };
    keyed.into_queue().ok().and_then(|job| whole_key(&job, variables)).map_or(first_part, Into::into)
}

pub fn environment_digest(variables: &impl serde::Serialize) -> Option<Inherited> {
    inherited(&Json(json!(variables).to_string().into()))
}

impl ListPlan {
    pub fn new(options: &BulkOptions) -> Self {
        let variables = options.jobs.template().and_then(|template| template.environment.as_ref());
        Self {
            environment: variables.and_then(environment_digest),
            legacy_environment: variables.and_then(legacy_digest),
            starts_batches: options.new_batch,
            ..Self::default()
        }
    }

    /// Returns `None` unless the jobs are a list with `--once`, and the cluster can compare them.
    pub async fn for_submission(context: &CliContext, options: &BulkOptions) -> Result<Option<Self>, CliError> {
        let applies = options.conflict.once && !matches!(options.jobs, JobList::Table { .. });
        Ok((applies && legacy::cluster_rules(context).await?.keyed_rows).then(|| Self::new(options)))
    }

    pub fn add_unkeyed(&mut self, number: u64, spec: &Spec) {
        let key = stored_key(spec, spec.environment.as_ref().map_or(self.environment, environment_digest));
        if let Some(digest) = spec.environment.as_ref().map_or(self.legacy_environment, legacy_digest)
            && let legacy_key = stored_key(spec, Some(digest))
            && legacy_key != key
        {
            self.legacy_keys.insert(key.clone(), legacy_key);
        }

        // An invalid key would fail the whole comparison, whereas the submission rejects only its line.
        let key = if limits::check_name("unique", &key).is_ok() { key } else { text_digest(&key).into() };
        self.add(number, spec, key, None);
    }

    pub fn add(&mut self, number: u64, spec: &Spec, key: Arc<str>, revision: Option<String>) {
        let position = self.lines.len();
        self.names.extend(spec.batch_name.clone().map(|name| (name, position)));
        self.keys.entry(key.clone()).or_insert(position);

        self.lines.push(PlannedLine {
            number,
            version: RowVersion { key, revision, is_unique_key: true, depends: Vec::new() },
            depends: depends(spec).cloned().collect(),
            groups: spec.groups.clone(),
            scope: Scope::of(spec),
            job: None,
            is_finished: false,
            is_repeatable: false,
            action: None,
        });
    }

    /// Finds the jobs of the lines that have no result yet.
    pub async fn find_jobs(&mut self, context: &CliContext) -> Result<(), CliError> {
        let legacy_keys = legacy_keys::in_use(context, std::mem::take(&mut self.legacy_keys)).await?;
        let lines = &mut self.lines[self.recorded..];
        for line in lines.iter_mut() {
            if let Some(key) = legacy_keys.get(&line.version.key) {
                self.keys.insert(key.clone(), self.keys[&line.version.key]);
                line.version.key = key.clone();
            }
        }

        let versions: Vec<RowVersion> = lines.iter().map(|line| line.version.clone()).collect();
        for (line, row) in lines.iter_mut().zip(compare(context, ANY_GROUP, &versions).await?.rows) {
            line.job = row.id;
            line.is_finished = row.finished;
            line.is_repeatable = row.repeatable;
            line.action = Some(row.action);
        }
        Ok(())
    }

    /// Takes the result of a submitted line. A line that could not be parsed is not in the plan.
    pub fn record(&mut self, number: u64, result: &SubmitResult) {
        if let Some(line) = self.lines.get_mut(self.recorded).filter(|line| line.number == number) {
            line.action = action_taken(line.action, result);
            self.recorded += 1;
        }
    }

    /// Completes the plan without submitting anything.
    pub async fn predict(&mut self, context: &CliContext) -> Result<(), CliError> {
        self.find_jobs(context).await?;

        // Inputs are compared by their IDs, which are known only now.
        if self.lines.iter().any(|line| !line.depends.is_empty()) {
            for position in 0..self.lines.len() {
                self.lines[position].version.depends = self.existing_inputs(position);
            }
            self.find_jobs(context).await?;
        }

        for (position, line) in self.lines.iter_mut().enumerate() {
            if self.keys[&line.version.key] != position {
                line.action = Some(RowAction::Keep);
                line.depends.clear();
            }
        }

        // A line can depend on a later line, so one pass is not always enough.
        while self.replace_downstream() {}
        Ok(())
    }

    pub fn runs(&self, position: usize) -> bool {
        self.lines[position].action != Some(RowAction::Keep)
    }

    /// Prints the summary, and the reasons to doubt the list's results.
    pub async fn report(&self, context: &CliContext, options: &BulkOptions) {
        self.print_summary(context, options.jobs.position_name());
        if !options.keys.is_keyed() {
            Box::pin(self.reused_jobs().warn_if_doubtful(context)).await;
        } else if !self.starts_batches {
            Box::pin(self.warn_about_deleted(context)).await;
        }
    }

    /// `noun` is what the lines' numbers count.
    fn print_summary(&self, context: &CliContext, noun: &str) {
        let numbers = |action: RowAction| -> Vec<u64> {
            self.lines.iter().filter(|line| line.action == Some(action)).map(|line| line.number).collect()
        };
        let mut parts = vec![
            format!("{} kept", numbers(RowAction::Keep).len()),
            format!("{} new", numbers(RowAction::Add).len()),
            describe("replaced", noun, &numbers(RowAction::Replace)),
        ];
        let retried = numbers(RowAction::Retry);
        parts.extend((!retried.is_empty()).then(|| describe("retried", noun, &retried)));
        context.output.note(&format!("jobs: {}", parts.join(", ")));
    }

    /// Names the failed jobs whose places the corrected lines would take.
    pub async fn print_repairs(&self, context: &CliContext) -> Result<(), CliError> {
        let groups: BTreeSet<&Arc<str>> = self.lines.iter().flat_map(|line| &line.groups).collect();
        let listed: HashSet<u64> = self.lines.iter().filter_map(|line| Some(line.job?.0)).collect();

        for group in groups.into_iter().take(GROUPS_REPAIRED_MAX) {
            let members = self.lines.iter().filter(|line| line.groups.contains(group));
            let (new, old): (Vec<_>, Vec<_>) = members.partition(|line| line.gets_new_job());
            let Some(lacking) = repair::read_lacking(context, group, &listed).await? else { continue };
            if lacking.check_correction(context, group, old.len(), new.len()) {
                repair::note_replaced(context, group, &lacking.failed);
            }
        }
        Ok(())
    }

    fn reused_jobs(&self) -> ReusedJobs<'_> {
        let mut reused = ReusedJobs::default();
        for line in &self.lines {
            reused.listed_keys.insert(&line.version.key);
            let Some(JobId(id)) = line.job else { continue };
            reused.listed_ids.insert(id);

            if line.is_finished && line.action == Some(RowAction::Keep) {
                let oldest = reused.oldest.entry(line.scope.clone()).or_insert(id);
                *oldest = id.min(*oldest);
            }
        }
        reused
    }

    /// A deleted job's key is gone, so only the user knows whether the file has a line for it. Ignores read errors.
    async fn warn_about_deleted(&self, context: &CliContext) {
        let groups: BTreeSet<&Arc<str>> = self.lines.iter().flat_map(|line| &line.groups).collect();
        for group in groups.into_iter().take(GROUPS_REPAIRED_MAX) {
            if let Ok(batch) = compare(context, group, &[]).await
                && batch.deleted > 0
                && !batch.reset
            {
                let count = pluralize(batch.deleted, "deleted job");
                let hint = "if the file is complete, submit it with --new-batch";
                context.output.note(&format!("group `{group}` still counts {count}; {hint}"));
            }
        }
    }

    /// Returns a line's dependencies, with the jobs of other lines in place of those lines.
    fn existing_inputs(&self, position: usize) -> Vec<Depends> {
        let resolve = |depends: &Depends| match &depends.on {
            JobRef::Id(_) | JobRef::Group(_) => Some(depends.clone()),
            on => Some(Depends { on: JobRef::Id(self.awaited_line(position, on)?.job?), accept: depends.accept }),
        };
        self.lines[position].depends.iter().filter_map(resolve).collect()
    }

    fn awaited_line(&self, position: usize, on: &JobRef) -> Option<&PlannedLine> {
        let awaited = match on {
            JobRef::Back(distance) => position.checked_sub(*distance as usize)?,
            JobRef::Named(name) => *self.names.get(name)?,
            JobRef::Id(_) | JobRef::Group(_) => return None,
        };
        Some(&self.lines[self.keys[&self.lines[awaited].version.key]])
    }

    /// Marks the lines with an input that gets a new job. Returns whether it found any.
    fn replace_downstream(&mut self) -> bool {
        let mut changed_groups: HashSet<Arc<str>> = HashSet::new();
        let mut has_replaced = false;

        for position in 0..self.lines.len() {
            let has_new_input = self.lines[position].depends.iter().any(|depends| match &depends.on {
                JobRef::Group(group) => changed_groups.contains(group),
                on => self.awaited_line(position, on).is_some_and(PlannedLine::gets_new_job),
            });
            let line = &mut self.lines[position];
            if has_new_input && line.is_repeatable && !line.gets_new_job() {
                line.action = Some(RowAction::Replace);
                has_replaced = true;
            }

            // A failure handler is canceled if nothing fails, so every submission creates it again. That is not a change.
            let is_cleanup = line.depends.iter().any(|depends| depends.accept.wants_failure());
            if self.starts_batches || (line.gets_new_job() && (has_new_input || !is_cleanup)) {
                changed_groups.extend(line.groups.iter().cloned());
            }
        }
        has_replaced
    }
}

impl PlannedLine {
    fn gets_new_job(&self) -> bool {
        matches!(self.action, Some(RowAction::Add | RowAction::Replace))
    }
}
