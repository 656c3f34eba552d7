//! The flags that `submit`, `schedule create` and `edit` share.

use std::time::Duration;

use clap::ValueEnum;
use raftq_api::{Amount, Backoff, Cores, Depends, OnFailure, Priority, parse_priority};
use serde_json::value::RawValue;

use super::{
    row_requests::{PerRow, per_row},
    values::{TimeEstimate, parse_assignment, parse_backoff, parse_depends, parse_json},
};
use crate::parse::{resources, units};

// The aliases are the equivalent Slurm flags.
#[derive(Debug, Default, clap::Args)]
pub struct JobArgs {
    /// Program to run, followed by its arguments
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<String>,
    /// Run this command line in a shell
    #[arg(
        help_heading = "Work (instead of COMMAND)",
        long,
        alias = "wrap",
        value_name = "LINE",
        allow_hyphen_values = true,
        conflicts_with_all = ["command", "kind", "sleep"]
    )]
    pub(super) shell: Option<String>,
    /// Sleep for this time, which is useful for testing
    #[arg(
        help_heading = "Work (instead of COMMAND)",
        long,
        value_name = "TIME",
        value_parser = units::parse_duration,
        conflicts_with_all = ["command", "kind"]
    )]
    pub(super) sleep: Option<Duration>,
    /// Submit a job of this kind for a custom worker
    #[arg(help_heading = "Work (instead of COMMAND)", long, conflicts_with = "command")]
    pub(super) kind: Option<String>,
    /// Arguments for --kind, as JSON or @FILE [default: none]
    #[arg(
        help_heading = "Work (instead of COMMAND)",
        long,
        value_name = "JSON",
        requires = "kind",
        conflicts_with_all = ["command", "shell", "sleep"],
        value_parser = parse_json
    )]
    pub(super) args: Option<Box<RawValue>>,
    /// Payload for a custom worker, as text, @FILE, or @- for standard input
    #[arg(
        help_heading = "Work (instead of COMMAND)",
        long,
        value_name = "TEXT",
        allow_hyphen_values = true,
        conflicts_with_all = ["args", "command", "shell", "sleep"]
    )]
    pub(super) body: Option<String>,
    /// Payload like --body, but taken literally even if the text starts with `@`
    #[arg(
        help_heading = "Work (instead of COMMAND)",
        long,
        value_name = "TEXT",
        allow_hyphen_values = true,
        conflicts_with_all = ["body", "args", "command", "shell", "sleep"]
    )]
    pub(super) text: Option<String>,

    /// Working directory of the command [default: the current directory]
    #[arg(
        help_heading = "Command environment",
        long,
        alias = "chdir",
        value_name = "DIR",
        value_parser = units::parse_path_string()
    )]
    pub(super) cwd: Option<String>,
    /// Set an environment variable. Repeatable [default: none]
    #[arg(
        help_heading = "Command environment",
        long,
        short,
        value_name = "NAME=VALUE",
        value_parser = parse_assignment
    )]
    pub(super) env: Vec<(String, String)>,
    /// Read more variables from this file on the worker. The cluster does not store them [default: none]
    #[arg(help_heading = "Command environment", long, value_name = "FILE", value_parser = units::parse_path_string())]
    pub(super) env_file: Option<String>,
    /// Run the command as this user, if the worker allows that user [default: the worker's configured user]
    #[arg(help_heading = "Command environment", long, value_name = "USER")]
    pub(super) run_as: Option<String>,
    /// Withhold the job's credential, so that untrusted code cannot call raftq or submit jobs as you
    #[arg(help_heading = "Command environment", long)]
    pub(super) no_credential: bool,
    /// Read standard input from this file on the worker [default: empty input]
    #[arg(help_heading = "Command environment", long, value_name = "FILE", value_parser = units::parse_path_string())]
    pub(super) stdin_file: Option<String>,
    /// Append standard output to this log file on the worker, and create its directory. Every attempt appends, so write
    /// data with `>`, or declare the file with --output. A job that replaces the file's only writer starts it afresh.
    /// `%j` expands to the job ID, and `%a` to the index in an array or table [default: store the output for
    /// `raftq logs`]
    #[arg(help_heading = "Command environment", long, value_name = "FILE")]
    pub(super) stdout: Option<String>,
    /// Append standard error to this log file on the worker, with the placeholders of --stdout [default: store the
    /// output for `raftq logs`]
    #[arg(help_heading = "Command environment", long, value_name = "FILE")]
    pub(super) stderr: Option<String>,
    /// Stop each attempt after this time. Also applies to jobs for a custom worker [default: unlimited]
    #[arg(help_heading = "Resources", long, value_name = "TIME", value_parser = per_row(units::parse_duration))]
    pub(super) time_limit: Option<PerRow<Duration>>,
    /// Time that the job gets to stop after its time limit, a cancellation or a worker's shutdown, up to 24h. A command
    /// receives SIGTERM, and SIGKILL after this time [default: 5s]
    #[arg(help_heading = "Resources", long, value_name = "TIME", value_parser = units::parse_duration)]
    pub(super) grace: Option<Duration>,
    /// Kill the command if it uses more memory than this [default: unlimited]
    #[arg(help_heading = "Resources", long, value_name = "SIZE", value_parser = per_row(units::parse_megabytes))]
    pub(super) ram_limit: Option<PerRow<u64>>,

    /// Priority in the queue, where lower numbers run first. An integer, or very-high (-20), high (-10), normal (0),
    /// low (10) or very-low (20) [default: 0]
    #[arg(help_heading = "Scheduling", long, short, value_parser = parse_priority, allow_hyphen_values = true)]
    pub(super) priority: Option<Priority>,
    /// Add the job to a limit group, with a concurrency as in `db:3`, or a rate as in `smtp:5/s` or `smtp:20/10s`. A
    /// value from `raftq limit set` wins, and otherwise the strictest. A bare NAME must exist. Repeatable [default: none]
    #[arg(help_heading = "Scheduling", long, value_name = "NAME[:MAX|:RATE]")]
    pub(super) limit: Vec<String>,
    /// Custom metadata as a JSON object or @FILE, up to 16 KiB [default: none]
    #[arg(help_heading = "Labels", long, value_name = "JSON", value_parser = parse_json)]
    pub(super) meta: Option<Box<RawValue>>,
    /// Free-form comment to store with the job [default: none]
    #[arg(help_heading = "Labels", long, value_name = "TEXT", allow_hyphen_values = true)]
    pub(super) comment: Option<String>,
    /// Reason for the submission, recorded with the job [default: none]
    #[arg(
        help_heading = "Labels",
        long,
        value_name = "TEXT",
        allow_hyphen_values = true,
        value_parser = units::parse_reason
    )]
    pub(super) reason: Option<String>,

    /// Start no earlier than this long from now [default: no delay]
    #[arg(help_heading = "Scheduling", long, value_name = "TIME", value_parser = units::parse_duration)]
    pub(super) delay: Option<Duration>,
    /// Start no earlier than this time. Accepts `tomorrow 9:00`, 2026-11-21T18:00 (local), 2026-11-21T18:00:00Z or a
    /// Unix timestamp [default: no delay]
    #[arg(
        help_heading = "Scheduling",
        long,
        value_name = "TIME",
        value_parser = units::parse_wall_time,
        conflicts_with = "delay"
    )]
    pub(super) run_at: Option<u64>,
    /// Fail the job if it is still waiting to start this long from now, including any delay [default: no deadline]
    #[arg(help_heading = "Scheduling", long, value_name = "TIME", value_parser = units::parse_duration)]
    pub(super) expire: Option<Duration>,
    /// Wait for a job to succeed, or for other outcomes (succeeded, failed, canceled or any), as in `17:failed`. A group
    /// needs its outcomes, as in `group:night:succeeded`, unless it is the job's own. Repeatable [default: none]
    #[arg(
        help_heading = "Scheduling",
        long,
        short,
        value_name = "ID|group:NAME[:STATUS,...]",
        value_parser = parse_depends
    )]
    pub(super) depends: Vec<Depends>,

    /// Number of automatic retries after a failure [default: 0]
    #[arg(help_heading = "Failure handling", long, short, value_name = "N")]
    pub(super) retries: Option<u32>,
    /// Delay before the first retry. Later delays grow exponentially up to CAP [default: 30s..30m]
    #[arg(help_heading = "Failure handling", long, value_name = "BASE[..CAP]", value_parser = parse_backoff)]
    pub(super) backoff: Option<Backoff>,
    /// Do not retry an attempt that ran longer than this before failing [default: no limit]
    #[arg(help_heading = "Failure handling", long, value_name = "TIME", value_parser = units::parse_duration)]
    pub(super) no_retry_after: Option<Duration>,
    /// What happens after the last attempt fails. `keep` keeps the job for `raftq retry`, and dependent jobs wait until
    /// you retry or cancel it. With `finish`, the failure is final [default: keep]
    #[arg(help_heading = "Failure handling", long, value_name = "WHAT")]
    pub(super) on_failure: Option<OnFailureArg>,
    /// Shell command to run if the job fails, with a report on standard input. An empty string disables the command
    /// [default: the command from `raftq policy --on-failure-run`]
    #[arg(help_heading = "Failure handling", long, value_name = "COMMAND", allow_hyphen_values = true)]
    pub(super) on_failure_run: Option<String>,
    /// Put the waiting jobs in the group on hold once this many of its jobs have failed with no retries left. Requires
    /// a group [default: unlimited]
    #[arg(help_heading = "Failure handling", long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) max_fails: Option<u32>,
    /// Maximum number of times to requeue the job after losing its worker [default: 3]
    #[arg(help_heading = "Failure handling", long, value_name = "N")]
    pub(super) lost_limit: Option<u32>,
    /// Fail the job instead of running it again if its worker is lost
    #[arg(help_heading = "Failure handling", long)]
    pub(super) no_rerun_on_loss: bool,
    /// Time without a renewal after which the worker is considered lost, from 100ms to 24h [default: 60s]
    #[arg(help_heading = "Failure handling", long, value_name = "TIME", value_parser = units::parse_duration)]
    pub(super) lease: Option<Duration>,
    /// After a success, keep the head of the output in the job record as well as the tail
    #[arg(help_heading = "Command environment", long)]
    pub(super) keep_output: bool,

    /// Number of CPU cores to reserve, such as 2 or 0.5 [default: 0]
    #[arg(
        help_heading = "Resources",
        long,
        alias = "cpus-per-task",
        value_name = "N",
        value_parser = per_row(units::parse_cores)
    )]
    pub(super) cores: Option<PerRow<Cores>>,
    /// Number of GPUs to reserve, such as 2, or a share of one GPU, such as 0.5.
    /// 0 requests no GPU [default: none]
    #[arg(help_heading = "Resources", long, value_name = "N", allow_negative_numbers = true, value_parser = per_row(str::parse::<Amount>))]
    pub(super) gpus: Option<PerRow<Amount>>,
    /// Reserve a named resource that workers provide with `raftq worker --resource`. Without an amount, requests 1, or
    /// a worker with this label. Repeatable [default: none]
    #[arg(help_heading = "Resources", long, value_name = "NAME[=AMOUNT]")]
    #[arg(value_parser = per_row(resources::parse_request))]
    pub(super) resource: Vec<PerRow<(String, Amount)>>,
    /// Memory to reserve. To enforce a maximum, use --ram-limit [default: 0]
    #[arg(help_heading = "Resources", long, value_name = "SIZE", value_parser = per_row(units::parse_megabytes))]
    pub(super) ram: Option<PerRow<u64>>,
    /// Disk space to reserve [default: 0]
    #[arg(help_heading = "Resources", long, value_name = "SIZE", value_parser = per_row(units::parse_megabytes))]
    pub(super) disk: Option<PerRow<u64>>,
    /// Estimated run time, used only for scheduling. To enforce a maximum, use --time-limit [default: none]
    #[arg(help_heading = "Resources", long, value_name = "TIME", value_parser = per_row(TimeEstimate::parse))]
    pub(super) time: Option<PerRow<TimeEstimate>>,
    /// Learn memory and time requests from earlier jobs in this resource group [default: none]
    #[arg(help_heading = "Resources", long, value_name = "NAME")]
    pub(super) resource_group: Option<String>,
    /// Memory and time to reserve in a resource group: the learned values if there are any, the larger of the learned
    /// and requested values, or the requested values [default: learned]
    #[arg(help_heading = "Resources", long, value_name = "WHICH")]
    pub(super) needs_override: Option<NeedsOverrideArg>,
}

/// The discriminants are the API's values.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum NeedsOverrideArg {
    Learned = 0,
    Larger = 1,
    Requested = 2,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum OnFailureArg {
    Keep,
    Finish,
}

impl From<OnFailureArg> for OnFailure {
    fn from(arg: OnFailureArg) -> Self {
        match arg {
            OnFailureArg::Keep => OnFailure::Bury,
            OnFailureArg::Finish => OnFailure::Error,
        }
    }
}
