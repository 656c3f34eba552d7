//! Builds a job's spec, or a patch for it, from flags.

pub mod conflict_args;
pub mod cwd;
mod job_args;
mod mistakes;
mod patch;
pub mod placeholders;
pub mod resolve_program;
mod row_requests;
mod script;
pub mod shell_text;
mod template;
mod values;
pub mod warnings;

use std::collections::BTreeMap;

use clap::Args;
use raftq_api::{Amount, Body, Depends, NeedsSpec, ResourceAmounts, Spec, UniqueUntil, command_key};
use raftq_common::clock::Clock;
use raftq_types::{
    job::{KIND_SLEEP, is_command},
    resources::GPU,
};

use self::{
    cwd::resolve_working_dir,
    row_requests::{PerRow, fixed},
    script::Script,
    values::{TimeEstimate, inherited_environment, milliseconds, parse_body, seconds, with_short_rate},
    warnings::References,
};
pub use self::{
    job_args::{JobArgs, OnFailureArg},
    row_requests::RowRequest,
    script::command_mentions,
    template::{INDEX_VARIABLE, SpecTemplate, expand_index},
};
use crate::error::CliError;

const MAX_FAILS_WARNING: &str = "--max-fails counts a job only after its last retry has failed, so most of a broken \
    batch can start before it stops; to stop it sooner, omit --retries or shorten --backoff";

// The flags of a new job. `edit` cannot share the flags that are defined here: it selects jobs with most of them, and
// the others apply only to a submission.
#[derive(Debug, Default, clap::Args)]
pub struct SpecArgs {
    #[command(flatten)]
    job: JobArgs,
    /// Pass this shell's environment to the command. --env takes precedence
    #[arg(help_heading = "Command environment", long)]
    env_inherit: bool,
    /// Queue to submit the job to [default: default]
    #[arg(help_heading = "Scheduling", display_order = 0, long, short, alias = "partition")]
    queue: Option<String>,
    /// Name for listing and selecting the job [default: none]
    #[arg(help_heading = "Labels", display_order = 0, long, short, alias = "job-name")]
    name: Option<String>,
    /// Add the job to a group, for selecting or depending on jobs together. Repeatable [default: none]
    #[arg(help_heading = "Labels", display_order = 0, long, short, value_name = "NAME")]
    group: Vec<String>,
    /// Tenant on whose behalf the job runs. In a fair queue, tenants take turns [default: the submitting user]
    #[arg(help_heading = "Scheduling", long, value_name = "NAME")]
    tenant: Option<String>,
    /// Skip the submission if an unfinished job already has this key, and retry that job if it has failed [default:
    /// none]
    #[arg(help_heading = "Deduplication", long, value_name = "KEY", conflicts_with = "unique_command")]
    unique: Option<String>,
    /// Derive the unique key from the command and its environment
    #[arg(help_heading = "Deduplication", long)]
    unique_command: bool,
    /// Release the unique key when the job starts instead of when the job finishes
    #[arg(help_heading = "Deduplication", long)]
    until_start: bool,
}

/// Returns the flags that describe a job. clap receives them individually, so that its errors mention only the flags
/// that the user passed.
pub fn flags() -> Vec<clap::Id> {
    let command = SpecArgs::augment_args(clap::Command::new("spec"));
    command.get_arguments().map(|argument| argument.get_id().clone()).collect()
}

impl SpecArgs {
    /// The spec of a job with one op. Commands run in the directory of the submission, unless `--cwd` names another.
    pub fn into_spec(self) -> Result<Spec, CliError> {
        if let Some(RowRequest { flag, template, .. }) = self.job.row_requests().first() {
            return Err(CliError::usage(format!("cannot use `{flag} {template}`: a placeholder requires --table")));
        }
        self.into_shared_spec()
    }

    /// Returns what all rows of a table share, and the requests that differ between them.
    pub fn into_table_spec(self) -> Result<(Spec, Vec<RowRequest>), CliError> {
        let requests = self.job.row_requests();
        Ok((self.into_shared_spec()?, requests))
    }

    fn into_shared_spec(self) -> Result<Spec, CliError> {
        self.job.check_deadline()?;
        self.job.check_mistakes()?;
        self.check_outcomes()?;

        let (work, directory) = self.build_work()?;
        let unique = if self.unique_command { Some(command_key(&work, directory.as_deref())) } else { self.unique };
        Ok(Spec {
            expire_ms: self.job.expire.map(milliseconds),
            unique: unique.map(Into::into),
            unique_until: self.until_start.then_some(UniqueUntil::Start),
            queue: self.queue.map(Into::into),
            name: self.name.map(Into::into),
            groups: self.group.into_iter().map(Into::into).collect(),
            tenant: self.tenant.map(Into::into),
            needs: self.job.needs(),
            resources: self.job.resources()?,
            ..self.job.apply_settings(work)
        })
    }

    /// With `once`, derives the unique key from the command unless the job has an explicit key.
    pub fn with_command_key(self, once: bool) -> Self {
        Self { unique_command: self.unique_command || once && self.unique.is_none(), ..self }
    }

    /// A template for many command lines: everything but the command.
    pub fn into_template(mut self) -> Result<SpecTemplate, CliError> {
        let key_directory = std::mem::take(&mut self.unique_command)
            .then(|| resolve_working_dir(self.cwd()))
            .transpose()?
            .map(|directory| directory.resolved);
        self.job.shell = Some(String::new());
        Ok(SpecTemplate::new(self.into_spec()?, key_directory))
    }

    /// Hints for the user, which are printed next to the job's ID.
    pub fn warnings(&self) -> Vec<String> {
        self.job.warnings()
    }

    /// Returns the references to check before and after the submission.
    pub fn references(&self) -> References {
        let job = &self.job;
        References { depends: self.outside_dependencies().cloned().collect(), script: job.script() }
    }

    /// Omits the dependencies on the job's own groups, with which it waits for its turn.
    fn outside_dependencies(&self) -> impl Iterator<Item = &Depends> {
        let is_own = |group: &str| self.group.iter().any(|own| own == group);
        self.job.depends.iter().filter(move |depends| !warnings::dependency_group(depends).is_some_and(is_own))
    }

    fn check_outcomes(&self) -> Result<(), CliError> {
        let mut unstated = self.outside_dependencies().filter(|depends| depends.accept.is_empty());
        let Some(group) = unstated.find_map(warnings::dependency_group) else { return Ok(()) };
        Err(CliError::usage(format!(
            "cannot depend on group `{group}` without an outcome: write -d group:{group}:succeeded, or \
             -d group:{group}:any to run after any outcome"
        )))
    }

    /// Returns the queue if the user specified one.
    pub fn queue(&self) -> Option<String> {
        self.queue.clone()
    }

    pub fn has_group(&self) -> bool {
        !self.group.is_empty()
    }

    /// Returns the value of `--cwd`.
    pub fn cwd(&self) -> Option<&str> {
        self.job.cwd.as_deref()
    }

    /// Builds the spec of the job's work. For commands, also returns the working directory with all links resolved.
    fn build_work(&self) -> Result<(Spec, Option<String>), CliError> {
        let job = &self.job;
        if let Some(sleep) = job.sleep {
            return Ok((Spec { sleep: Some(seconds(sleep)), ..Spec::default() }, None));
        }

        let body = job.read_body()?;
        if job.kind.is_some() || body.is_some() {
            // The arguments of a built-in kind already describe the whole op.
            let is_built_in = job.kind.as_deref().is_some_and(|kind| is_command(kind) || kind == KIND_SLEEP);
            let timeout_s = fixed(job.time_limit.as_ref()).filter(|_| !is_built_in).map(seconds);
            let kind = job.kind.as_deref().map(Into::into);
            let args = job.args.clone();
            return Ok((Spec { kind, args, body, timeout_s, ..Spec::default() }, None));
        }

        if job.command.is_empty() && job.shell.is_none() {
            return Err(CliError::usage(
                "nothing to run: specify a command, as in `raftq submit ./extract --day 2026-11-20`, or see `raftq submit --help`",
            ));
        }

        let directory = resolve_working_dir(self.cwd())?;
        let environment = self.env_inherit.then(inherited_environment).transpose()?;
        Ok((Spec { environment, ..job.command_spec(Some(directory.path)) }, Some(directory.resolved)))
    }
}

impl JobArgs {
    /// Returns hints about flags that are valid, but probably do not mean what the user expects.
    pub fn warnings(&self) -> Vec<String> {
        let has_retries = self.retries.is_some_and(|retries| retries > 0);
        let late_stop = (self.max_fails.is_some() && has_retries).then(|| MAX_FAILS_WARNING.to_owned());
        warnings::program_hint(&self.command, self.cwd.as_deref()).into_iter().chain(late_stop).collect()
    }

    /// Returns the local script that the command runs.
    fn script(&self) -> Option<Script> {
        let directory = resolve_working_dir(self.cwd.as_deref()).ok()?.path;
        Script::find(&resolve_program::resolve_program(self.command.clone(), &directory), &directory)
    }

    fn read_body(&self) -> Result<Option<Body>, CliError> {
        let text = self.text.as_deref().map(|text| Body::Text(text.into()));
        Ok(self.body.clone().map(parse_body).transpose()?.or(text))
    }

    /// Returns the fields of a command. Without a directory, the program is not looked up.
    fn command_spec(&self, directory: Option<String>) -> Spec {
        let env: BTreeMap<String, String> = self.env.iter().cloned().collect();
        let command = match &directory {
            Some(directory) => resolve_program::resolve_program(self.command.clone(), directory),
            None => self.command.clone(),
        };
        Spec {
            argv: (!command.is_empty()).then_some(command),
            shell: self.shell.clone(),
            cwd: directory,
            env: (!env.is_empty()).then_some(env),
            env_file: self.env_file.clone(),
            run_as: self.run_as.clone(),
            credential: self.no_credential.then_some(false),
            stdin_file: self.stdin_file.clone(),
            stdout_file: self.stdout.clone(),
            stderr_file: self.stderr.clone(),
            timeout_s: fixed(self.time_limit.as_ref()).map(seconds),
            max_ram_mb: fixed(self.ram_limit.as_ref()),
            ..Spec::default()
        }
    }

    /// Sets the fields that every kind of job has, except for its resource requests.
    fn apply_settings(&self, spec: Spec) -> Spec {
        Spec {
            delay_ms: self.delay.map(milliseconds),
            run_at_ms: self.run_at,
            depends: self.depends.clone(),
            retries: self.retries,
            backoff: self.backoff,
            no_retry_after_ms: self.no_retry_after.map(milliseconds),
            on_failure: self.on_failure.map(Into::into),
            on_failure_run: self.on_failure_run.as_deref().map(Into::into),
            max_fails: self.max_fails,
            lost_limit: self.lost_limit,
            rerun_on_loss: self.no_rerun_on_loss.then_some(false),
            lease_ms: self.lease.map(milliseconds),
            grace_s: self.grace.map(seconds),
            keep_output: self.keep_output.then_some(true),
            needs_override: self.needs_override.map(|choice| choice as u8),
            priority: self.priority,
            limits: self.limit.iter().map(|limit| with_short_rate(limit).into()).collect(),
            meta: self.meta.clone(),
            comment: self.comment.as_deref().map(Into::into),
            reason: self.reason.as_deref().map(Into::into),
            resource_group: self.resource_group.as_deref().map(Into::into),
            ..spec
        }
    }

    /// Rejects a job that could only expire. The API accepts one, because released clients rely on that.
    fn check_deadline(&self) -> Result<(), CliError> {
        let until_start_ms = self.run_at.map(|at| at.saturating_sub(Clock::system().wall_ms()));
        let delay_ms = self.delay.map(milliseconds).or(until_start_ms).unwrap_or(0);
        if delay_ms > 0 && self.expire.is_some_and(|expire| milliseconds(expire) <= delay_ms) {
            return Err(CliError::usage(
                "invalid --expire: the job would expire before it can start; the time counts from now, so include the delay",
            ));
        }
        Ok(())
    }

    /// Returns the amounts of `--gpus` and `--resource`, including zeros.
    fn requested_amounts(&self) -> impl Iterator<Item = (&str, Amount)> {
        let named = self.resource.iter().filter_map(PerRow::fixed).map(|(name, amount)| (name.as_str(), *amount));
        fixed(self.gpus.as_ref()).map(|amount| (GPU, amount)).into_iter().chain(named)
    }

    fn resources(&self) -> Result<ResourceAmounts, CliError> {
        let mut amounts = ResourceAmounts::new();
        for (name, amount) in self.requested_amounts() {
            if amounts.insert(name.into(), amount).is_some_and(|earlier| earlier != amount) {
                return Err(CliError::usage(format!("cannot request two amounts of '{name}': specify it only once")));
            }
        }
        amounts.retain(|_, amount| amount.milli > 0);
        Ok(amounts)
    }

    fn needs(&self) -> Option<NeedsSpec> {
        let named = self.cores.is_some() || self.ram.is_some() || self.disk.is_some() || self.time.is_some();
        named.then(|| NeedsSpec {
            cores: fixed(self.cores.as_ref()).unwrap_or_default(),
            ram_mb: fixed(self.ram.as_ref()).unwrap_or(0),
            disk_mb: fixed(self.disk.as_ref()).unwrap_or(0),
            time_s: fixed(self.time.as_ref()).map_or(0, TimeEstimate::whole_seconds),
        })
    }
}

#[cfg(test)]
mod tests;
