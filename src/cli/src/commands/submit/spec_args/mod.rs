//! Builds a job's spec from flags.

mod template;
mod values;

use std::{collections::BTreeMap, time::Duration};

use clap::{Args, ValueEnum};
use raftq_api::{
    Amount, Backoff, Body, Cores, Depends, NeedsSpec, OnFailure, Priority, ResourceAmounts, Spec, UniqueUntil,
    command_key, parse_priority,
};
use raftq_types::{
    job::{KIND_SLEEP, is_command},
    resources::GPU,
};
use serde_json::value::RawValue;

pub use self::template::SpecTemplate;
use self::values::{
    TimeEstimate, inherited_environment, milliseconds, parse_assignment, parse_backoff, parse_body, parse_depends,
    parse_json, seconds,
};
use super::{
    cwd::resolve_working_dir,
    resolve_program,
    script::Script,
    warnings::{self, References},
};
use crate::{
    error::CliError,
    parse::{resources, units},
};

// The aliases are the equivalent Slurm flags.
#[derive(Debug, Default, clap::Args)]
pub struct SpecArgs {
    /// Program to run, followed by its arguments
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
    /// Run this command line in a shell
    #[arg(
        help_heading = "Work (instead of COMMAND)",
        long,
        alias = "wrap",
        value_name = "LINE",
        allow_hyphen_values = true,
        conflicts_with_all = ["command", "kind", "sleep"]
    )]
    shell: Option<String>,
    /// Sleep for this time, which is useful for testing
    #[arg(
        help_heading = "Work (instead of COMMAND)",
        long,
        value_name = "TIME",
        value_parser = units::parse_duration,
        conflicts_with_all = ["command", "kind"]
    )]
    sleep: Option<Duration>,
    /// Submit a job of this kind for a custom worker
    #[arg(help_heading = "Work (instead of COMMAND)", long, conflicts_with = "command")]
    kind: Option<String>,
    /// Arguments for --kind, as JSON or @FILE [default: none]
    #[arg(
        help_heading = "Work (instead of COMMAND)",
        long,
        value_name = "JSON",
        requires = "kind",
        conflicts_with_all = ["command", "shell", "sleep"],
        value_parser = parse_json
    )]
    args: Option<Box<RawValue>>,
    /// Payload for a custom worker, as text, @FILE, or @- for standard input
    #[arg(
        help_heading = "Work (instead of COMMAND)",
        long,
        value_name = "TEXT",
        allow_hyphen_values = true,
        conflicts_with_all = ["args", "command", "shell", "sleep"]
    )]
    body: Option<String>,
    /// Payload like --body, but taken literally even if the text starts with `@`
    #[arg(
        help_heading = "Work (instead of COMMAND)",
        long,
        value_name = "TEXT",
        allow_hyphen_values = true,
        conflicts_with_all = ["body", "args", "command", "shell", "sleep"]
    )]
    text: Option<String>,

    /// Working directory of the command [default: the current directory]
    #[arg(
        help_heading = "Command environment",
        long,
        alias = "chdir",
        value_name = "DIR",
        value_parser = units::parse_path_string()
    )]
    cwd: Option<String>,
    /// Set an environment variable. Repeatable [default: none]
    #[arg(
        help_heading = "Command environment",
        long,
        short,
        value_name = "NAME=VALUE",
        value_parser = parse_assignment
    )]
    env: Vec<(String, String)>,
    /// Pass this shell's environment to the command. --env takes precedence
    #[arg(help_heading = "Command environment", long)]
    env_inherit: bool,
    /// Read more variables from this file on the worker. The cluster stores only the path [default: none]
    #[arg(help_heading = "Command environment", long, value_name = "FILE", value_parser = units::parse_path_string())]
    env_file: Option<String>,
    /// Run the command as this user, if the worker allows that user [default: the worker's configured user]
    #[arg(help_heading = "Command environment", long, value_name = "USER")]
    run_as: Option<String>,
    /// Read standard input from this file on the worker [default: empty input]
    #[arg(help_heading = "Command environment", long, value_name = "FILE", value_parser = units::parse_path_string())]
    stdin_file: Option<String>,
    /// Write standard output to this file on the worker. `%j` expands to the job ID [default: store the output for
    /// `raftq logs`]
    #[arg(help_heading = "Command environment", long, value_name = "FILE")]
    stdout: Option<String>,
    /// Write standard error to this file on the worker. `%j` expands to the job ID [default: store the output for
    /// `raftq logs`]
    #[arg(help_heading = "Command environment", long, value_name = "FILE")]
    stderr: Option<String>,
    /// Stop each attempt after this time. Also applies to jobs for a custom worker [default: unlimited]
    #[arg(help_heading = "Resources", long, value_name = "TIME", value_parser = units::parse_duration)]
    time_limit: Option<Duration>,
    /// Time that the job gets to stop after its time limit, a cancellation or a worker's shutdown, up to 24h. A command
    /// receives SIGTERM, and SIGKILL after this time [default: 5s]
    #[arg(help_heading = "Resources", long, value_name = "TIME", value_parser = units::parse_duration)]
    grace: Option<Duration>,
    /// Kill the command if it uses more memory than this [default: unlimited]
    #[arg(help_heading = "Resources", long, value_name = "SIZE", value_parser = units::parse_megabytes)]
    ram_limit: Option<u64>,

    /// Queue to submit the job to [default: default]
    #[arg(help_heading = "Scheduling", long, short, alias = "partition")]
    queue: Option<String>,
    /// Name for listing and selecting the job [default: none]
    #[arg(help_heading = "Labels", long, short, alias = "job-name")]
    name: Option<String>,
    /// Add the job to a group, for selecting or depending on jobs together. Repeatable [default: none]
    #[arg(help_heading = "Labels", long, short, value_name = "NAME")]
    group: Vec<String>,
    /// An integer, or very-high (-20), high (-10), normal (0), low (10) or very-low (20). Lower numbers run first
    /// [default: 0]
    #[arg(help_heading = "Scheduling", long, short, value_parser = parse_priority, allow_hyphen_values = true)]
    priority: Option<Priority>,
    /// Add the job to a limit group. If the group is new, MAX sets its concurrency, as in `db:3`, and RATE sets its
    /// rate, as in `smtp:5/s`, `smtp:100/m` or `smtp:20/10s`. Repeatable [default: none]
    #[arg(help_heading = "Scheduling", long, value_name = "NAME[:MAX|:RATE]")]
    limit: Vec<String>,
    /// Tenant on whose behalf the job runs. In a fair queue, tenants take turns [default: the submitting user]
    #[arg(help_heading = "Scheduling", long, value_name = "NAME")]
    tenant: Option<String>,
    /// Skip the submission if an unfinished job already has this key, and retry that job if it has failed [default:
    /// none]
    #[arg(help_heading = "Deduplication", long, value_name = "KEY", conflicts_with = "unique_command")]
    unique: Option<String>,
    /// Derive the unique key from the command and the working directory
    #[arg(help_heading = "Deduplication", long)]
    unique_command: bool,
    /// Release the unique key when the job starts instead of when the job finishes
    #[arg(help_heading = "Deduplication", long)]
    until_start: bool,
    /// Custom metadata as a JSON object or @FILE, up to 16 KiB [default: none]
    #[arg(help_heading = "Labels", long, value_name = "JSON", value_parser = parse_json)]
    meta: Option<Box<RawValue>>,
    /// Free-form comment to store with the job [default: none]
    #[arg(help_heading = "Labels", long, value_name = "TEXT", allow_hyphen_values = true)]
    comment: Option<String>,
    /// Reason for the submission, recorded with the job [default: none]
    #[arg(
        help_heading = "Labels",
        long,
        value_name = "TEXT",
        allow_hyphen_values = true,
        value_parser = units::parse_reason
    )]
    reason: Option<String>,

    /// Start no earlier than this long after submission [default: no delay]
    #[arg(help_heading = "Scheduling", long, value_name = "TIME", value_parser = units::parse_duration)]
    delay: Option<Duration>,
    /// Start no earlier than this time, such as 2026-11-21T18:00 (local), 2026-11-21T18:00:00Z or a Unix timestamp
    /// [default: no delay]
    #[arg(
        help_heading = "Scheduling",
        long,
        value_name = "TIME",
        value_parser = units::parse_wall_time,
        conflicts_with = "delay"
    )]
    run_at: Option<u64>,
    /// Wait for a job or a group to finish. Add statuses (success, error, canceled) to require an outcome, as in
    /// `17:success` or `group:night:error`. Repeatable [default: none]
    #[arg(
        help_heading = "Scheduling",
        long,
        short,
        value_name = "ID|group:NAME[:STATUS,...]",
        value_parser = parse_depends
    )]
    depends: Vec<Depends>,

    /// Number of automatic retries after a failure [default: 0]
    #[arg(help_heading = "Failure handling", long, short, value_name = "N")]
    retries: Option<u32>,
    /// Delay before the first retry. Later delays grow exponentially up to CAP [default: 30s..30m]
    #[arg(help_heading = "Failure handling", long, value_name = "BASE[..CAP]", value_parser = parse_backoff)]
    backoff: Option<Backoff>,
    /// Do not retry an attempt that ran longer than this before failing [default: no limit]
    #[arg(help_heading = "Failure handling", long, value_name = "TIME", value_parser = units::parse_duration)]
    no_retry_after: Option<Duration>,
    /// Status after the last attempt fails. With `bury`, dependent jobs keep waiting until you retry or cancel the job.
    /// With `error`, the job finishes [default: bury]
    #[arg(help_heading = "Failure handling", long, value_name = "WHAT")]
    on_failure: Option<OnFailureArg>,
    /// Shell command to run if the job fails, with a report on standard input. An empty string disables the command
    /// [default: the command from `raftq policy --on-failure`]
    #[arg(help_heading = "Failure handling", long, value_name = "COMMAND", allow_hyphen_values = true)]
    on_failure_run: Option<String>,
    /// Put the waiting jobs in the group on hold once this many of its jobs have failed with no retries left. Requires
    /// a group [default: unlimited]
    #[arg(help_heading = "Failure handling", long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_fails: Option<u32>,
    /// Maximum number of times to requeue the job after losing its worker [default: 3]
    #[arg(help_heading = "Failure handling", long, value_name = "N")]
    lost_limit: Option<u32>,
    /// Fail the job instead of running it again if its worker is lost
    #[arg(help_heading = "Failure handling", long)]
    no_rerun_on_loss: bool,
    /// Time without a renewal after which the worker is considered lost, from 100ms to 24h [default: 60s]
    #[arg(help_heading = "Failure handling", long, value_name = "TIME", value_parser = units::parse_duration)]
    lease: Option<Duration>,
    /// After a success, keep the head of the output in the job record as well as the tail
    #[arg(help_heading = "Command environment", long)]
    keep_output: bool,

    /// Number of CPU cores to reserve, such as 2 or 0.5 [default: 0]
    #[arg(
        help_heading = "Resources",
        long,
        alias = "cpus-per-task",
        value_name = "N",
        value_parser = units::parse_cores
    )]
    cores: Option<Cores>,
    /// Number of GPUs to reserve, such as 2, or a share of one GPU, such as 0.5 [default: none]
    #[arg(help_heading = "Resources", long, value_name = "N", allow_negative_numbers = true)]
    gpus: Option<Amount>,
    /// Reserve a named resource that workers provide with `raftq worker --resource`. Without an amount, requests 1, or
    /// a worker with this label. Repeatable [default: none]
    #[arg(help_heading = "Resources", long, value_name = "NAME[=AMOUNT]", value_parser = resources::parse_request)]
    resource: Vec<(String, Amount)>,
    /// Memory to reserve. To enforce a maximum, use --ram-limit [default: 0]
    #[arg(help_heading = "Resources", long, value_name = "SIZE", value_parser = units::parse_megabytes)]
    ram: Option<u64>,
    /// Disk space to reserve [default: 0]
    #[arg(help_heading = "Resources", long, value_name = "SIZE", value_parser = units::parse_megabytes)]
    disk: Option<u64>,
    /// Estimated run time, used only for scheduling. To enforce a maximum, use --time-limit [default: none]
    #[arg(help_heading = "Resources", long, value_name = "TIME", value_parser = TimeEstimate::parse)]
    time: Option<TimeEstimate>,
    /// Learn memory and time requests from earlier jobs in this resource group [default: none]
    #[arg(help_heading = "Resources", long, value_name = "NAME")]
    resource_group: Option<String>,
    /// Memory and time to reserve in a resource group: 0 prefers the learned values, 1 uses the larger of the learned
    /// and requested values, and 2 uses the requested values [default: 0]
    #[arg(help_heading = "Resources", long, value_name = "0|1|2", value_parser = clap::value_parser!(u8).range(0..=2))]
    needs_override: Option<u8>,
}

/// Returns the flags that describe a job. clap receives them individually, so that its errors mention only the flags
/// that the user passed.
pub fn flags() -> Vec<clap::Id> {
    let command = SpecArgs::augment_args(clap::Command::new("spec"));
    command.get_arguments().map(|argument| argument.get_id().clone()).collect()
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum OnFailureArg {
    Bury,
    Error,
}

impl From<OnFailureArg> for OnFailure {
    fn from(arg: OnFailureArg) -> Self {
        match arg {
            OnFailureArg::Bury => OnFailure::Bury,
            OnFailureArg::Error => OnFailure::Error,
        }
    }
}

impl SpecArgs {
    /// The spec of a job with one op. Commands run in the directory of the submission, unless `--cwd` names another.
    pub fn into_spec(mut self) -> Result<Spec, CliError> {
        let (mut spec, directory) = self.build_work()?;
        spec.unique = match self.unique_command {
            true => Some(command_key(&spec, directory.as_deref()).into()),
            false => self.unique.take().map(Into::into),
        };
        spec.needs = self.needs();
        spec.resources = self.resources()?;
        spec.unique_until = self.until_start.then_some(UniqueUntil::Start);
        let spec = self.apply_run_policy(spec);
        Ok(self.apply_labels(spec))
    }

    /// With `once`, derives the unique key from the command unless the job has an explicit key.
    pub fn with_command_key(self, once: bool) -> Self {
        Self { unique_command: self.unique_command || once && self.unique.is_none(), ..self }
    }

    /// A template for many command lines: everything but the command.
    pub fn into_template(self) -> Result<SpecTemplate, CliError> {
        let key_directory = self
            .unique_command
            .then(|| resolve_working_dir(self.cwd.as_deref()))
            .transpose()?
            .map(|directory| directory.resolved);
        let any = Self { shell: Some(String::new()), unique_command: false, ..self };
        Ok(SpecTemplate::new(any.into_spec()?, key_directory))
    }

    /// Hints for the user, which are printed beside the job's id.
    pub fn warnings(&self) -> Vec<String> {
        let left_out = if self.env_inherit { inherited_environment().1 } else { Vec::new() };
        let left_out = left_out.into_iter().map(|name| format!("skipped the variable {name}, which is not UTF-8"));
        let program = warnings::program_hint(&self.command, self.cwd.as_deref());
        let time = self.time.filter(|_| self.time_limit.is_none()).and_then(TimeEstimate::slurm_warning);
        let script = self.script().map(|script| script.warnings()).unwrap_or_default();
        let hints = [program, warnings::body_hint(self.body.as_deref()), time];
        hints.into_iter().flatten().chain(script).chain(left_out).collect()
    }

    /// Returns the local script that the command runs.
    fn script(&self) -> Option<Script> {
        let directory = resolve_working_dir(self.cwd.as_deref()).ok()?.path;
        Script::find(&resolve_program::resolve_program(self.command.clone(), &directory), &directory)
    }

    /// Returns the references to check after submission.
    pub fn references(&self) -> References {
        let mut named = References { depends: self.depends.clone(), script: self.script(), ..References::default() };
        named.add_limits(self.limit.iter().map(String::as_str));
        named
    }

    /// Returns the queue if the user specified one.
    pub fn queue(&self) -> Option<String> {
        self.queue.clone()
    }

    /// Builds the spec of the job's work. For commands, also returns the working directory with all links resolved.
    fn build_work(&mut self) -> Result<(Spec, Option<String>), CliError> {
        let spec = Spec::default();
        if let Some(sleep) = self.sleep {
            return Ok((Spec { sleep: Some(seconds(sleep)), ..spec }, None));
        }
        if self.kind.is_some() || self.body.is_some() || self.text.is_some() {
            let text = self.text.take().map(|text| Body::Text(text.into()));
            let body = self.body.take().map(parse_body).transpose()?.or(text);
            // The arguments of a built-in kind already describe the whole op.
            let is_built_in = self.kind.as_deref().is_some_and(|kind| is_command(kind) || kind == KIND_SLEEP);
            let timeout_s = self.time_limit.filter(|_| !is_built_in).map(seconds);
            let (kind, args) = (self.kind.take().map(Into::into), self.args.take());
            return Ok((Spec { kind, args, body, timeout_s, ..spec }, None));
        }
        if self.command.is_empty() && self.shell.is_none() {
            return Err(CliError::usage(
                "nothing to run: specify a command, as in `raftq submit ./extract --day 2026-11-20`, or see `raftq submit --help`",
            ));
        }
        let env: BTreeMap<String, String> = std::mem::take(&mut self.env).into_iter().collect();
        let directory = resolve_working_dir(self.cwd.take().as_deref())?;
        let command = resolve_program::resolve_program(std::mem::take(&mut self.command), &directory.path);
        let spec = Spec {
            argv: (!command.is_empty()).then_some(command),
            shell: self.shell.take(),
            cwd: Some(directory.path),
            env: (!env.is_empty()).then_some(env),
            environment: self.env_inherit.then(|| inherited_environment().0),
            env_file: self.env_file.take(),
            run_as: self.run_as.take(),
            stdin_file: self.stdin_file.take(),
            stdout_file: self.stdout.take(),
            stderr_file: self.stderr.take(),
            timeout_s: self.time_limit.map(seconds),
            max_ram_mb: self.ram_limit,
            ..spec
        };
        Ok((spec, Some(directory.resolved)))
    }

    fn apply_run_policy(&self, spec: Spec) -> Spec {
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
            needs_override: self.needs_override,
            ..spec
        }
    }

    fn apply_labels(self, spec: Spec) -> Spec {
        Spec {
            queue: self.queue.map(Into::into),
            name: self.name.map(Into::into),
            groups: self.group.into_iter().map(Into::into).collect(),
            priority: self.priority,
            limits: self.limit.into_iter().map(Into::into).collect(),
            tenant: self.tenant.map(Into::into),
            meta: self.meta,
            comment: self.comment.map(Into::into),
            reason: self.reason.map(Into::into),
            resource_group: self.resource_group.map(Into::into),
            ..spec
        }
    }

    fn resources(&self) -> Result<ResourceAmounts, CliError> {
        let mut amounts = ResourceAmounts::new();
        let named = self.resource.iter().map(|(name, amount)| (name.as_str(), *amount));
        for (name, amount) in self.gpus.map(|amount| (GPU, amount)).into_iter().chain(named) {
            if amounts.insert(name.into(), amount).is_some_and(|earlier| earlier != amount) {
                return Err(CliError::usage(format!("cannot request two amounts of '{name}': specify it only once")));
            }
        }
        Ok(amounts)
    }

    fn needs(&self) -> Option<NeedsSpec> {
        let named = self.cores.is_some() || self.ram.is_some() || self.disk.is_some() || self.time.is_some();
        named.then(|| NeedsSpec {
            cores: self.cores.unwrap_or_default(),
            ram_mb: self.ram.unwrap_or(0),
            disk_mb: self.disk.unwrap_or(0),
            time_s: self.time.map_or(0, |time| time.duration.as_secs_f64().ceil() as u64),
        })
    }
}

#[cfg(test)]
mod tests;
