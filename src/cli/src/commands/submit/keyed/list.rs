//! Describes a submission with `--key` as rows with keys and revisions.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use raftq_api::{
    JobId, JobRef, Spec,
    endpoints::{KeyKind, RowVersion},
    job_key, text_digest, whole_key,
};

use crate::{
    commands::submit::{
        batch_deps::depends,
        files::FilePlan,
        job_reader::{JobList, JobReader},
        list_plan::environment_digest,
        plan::version_of,
    },
    error::CliError,
    spec_args::warnings::dependency_group,
};

/// Only a dry run has the cluster compare the inputs, which a submission learns from its results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Purpose {
    #[default]
    Submission,
    DryRun,
}

#[derive(Default)]
pub struct KeyedList {
    pub(super) kind: KeyKind,
    pub(super) purpose: Purpose,
    pub(super) numbers: Vec<u64>,
    pub(super) versions: Vec<RowVersion>,
    /// The first group comes first.
    pub(super) groups: Vec<Arc<str>>,
    /// The groups to which keys belong.
    pub(super) first_groups: BTreeSet<Arc<str>>,
    /// The position of the first line that waits for each group.
    pub(super) first_callbacks: BTreeMap<Arc<str>, usize>,
    /// What people call each line.
    pub(super) names: Vec<String>,
    /// Whether each line waits for one of its own groups.
    pub(super) awaits_own_group: Vec<bool>,
    /// The existing jobs that the lines wait for.
    pub(super) awaited_ids: BTreeSet<JobId>,
    /// The digests of the inherited environments, in the form in which the cluster reports them.
    pub(super) environments: BTreeSet<Option<String>>,
    pub files: FilePlan,
}

impl KeyedList {
    pub fn of_job(spec: &Spec, key: &[String], purpose: Purpose) -> Result<Self, CliError> {
        let name = key.join(",");
        if name.trim().is_empty() {
            return Err(CliError::usage("invalid --key: expected a name for the job"));
        }

        let mut list = Self { kind: KeyKind::Job, purpose, ..Self::default() };
        list.add_job(1, &name, spec);
        Ok(list)
    }

    /// `jobs` must be a table or a file that can be read again.
    pub fn of_list(jobs: &JobList, key: &[String], purpose: Purpose) -> Result<Self, CliError> {
        let JobList::Table { jobs: table, .. } = jobs else { return Self::of_pipeline(jobs, key, purpose) };
        table.check_index_is_unused().map_err(CliError::usage)?;
        let template = &table.template;
        let mut list = Self { kind: KeyKind::Table, purpose, ..Self::default() };
        list.add_settings(&template.spec, template.environment.as_ref());

        for (position, (key, revision)) in table.keys_and_revisions(key)?.into_iter().enumerate() {
            list.add_row(table.line(position), key, revision, &template.spec);
        }
        list.names = (0..table.count()).map(|position| table.key_name(position, key)).collect();
        Ok(list)
    }

    fn of_pipeline(jobs: &JobList, key: &[String], purpose: Purpose) -> Result<Self, CliError> {
        if key != ["as"] {
            return Err(CliError::usage(
                "invalid --key: expected `as`, which identifies the jobs of a file by their names",
            ));
        }

        let mut list = Self { kind: KeyKind::Pipeline, purpose, ..Self::default() };
        let mut lines = HashMap::new();
        let mut reader = JobReader::open(jobs)?;

        while let Some((line, spec)) = reader.next_spec()? {
            let invalid = |cause: &str| CliError::usage(format!("line {line}: {cause}; nothing was submitted"));
            let (Some(name), Some(group), None) = (&spec.batch_name, spec.groups.first(), &spec.unique) else {
                return Err(invalid("with --key, a job needs `as` and `groups`, and cannot have `unique`"));
            };
            if let Some(first) = lines.insert((group.clone(), name.clone()), line) {
                return Err(invalid(&format!("line {first} has the same `as`; rename one job")));
            }
            list.add_job(line, name, &spec);
        }
        Ok(list)
    }

    fn add_job(&mut self, number: u64, name: &str, spec: &Spec) {
        self.add_settings(spec, spec.environment.as_ref());

        // The revision changes with what the job runs. The cluster compares the inputs, and rejects an invalid spec.
        let first_part = spec.unique.as_deref().map_or_else(|| job_key(spec), str::to_owned);
        let work = Spec { unique: Some(first_part.as_str().into()), environment: None, ..spec.clone() };
        let revision = match work.into_queue() {
            Ok(job) => {
                let variables = spec.environment.as_ref().and_then(environment_digest);
                text_digest(&(whole_key(&job, variables).unwrap_or(first_part), &job.params))
            }
            Err(_) => first_part,
        };
        self.add_row(number, text_digest(&name), revision, spec);
        self.names.push(name.to_owned());
    }

    /// Notes what the next rows have in common.
    fn add_settings(&mut self, spec: &Spec, environment: Option<&impl serde::Serialize>) {
        self.first_groups.extend(spec.groups.first().cloned());
        for group in &spec.groups {
            if !self.groups.contains(group) {
                self.groups.push(group.clone());
            }
        }
        for group in depends(spec).filter_map(dependency_group) {
            self.first_callbacks.entry(group.into()).or_insert(self.versions.len());
        }
        for depends in depends(spec) {
            if let JobRef::Id(id) = depends.on {
                self.awaited_ids.insert(id);
            }
        }

        self.environments.insert(environment.and_then(environment_digest).map(|digest| format!("{digest:032x}")));
    }

    fn add_row(&mut self, number: u64, key: String, revision: String, spec: &Spec) {
        let mut version = version_of(key);
        version.revision = Some(revision);
        version.name.clone_from(&spec.batch_name);
        version.groups.clone_from(&spec.groups);
        if self.purpose == Purpose::DryRun {
            version.depends.extend(depends(spec).cloned());
        }

        let is_own = |group: &str| spec.groups.iter().any(|own| **own == *group);
        self.awaits_own_group.push(depends(spec).filter_map(dependency_group).any(is_own));
        self.numbers.push(number);
        self.versions.push(version);
    }
}
