//! The flags that decide what happens if another job has the same unique key.

use std::time::Duration;

use clap::ValueEnum;
use raftq_api::{OnConflict, Spec};

use crate::parse::units;

#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct ConflictArgs {
    /// Skip jobs whose command or --unique key has already succeeded, and retry matching jobs that failed
    #[arg(help_heading = "Deduplication", long, conflicts_with_all = ["on_conflict", "debounce"])]
    pub once: bool,
    /// What to do if a job with the same unique key exists. `keep` returns an unfinished job. `retry-failed` also retries
    /// a failed job with the new settings, and `skip-succeeded` also returns a job that has succeeded. `add-if-failed`
    /// adds a job if the existing job has failed. `replace` updates a job that has not started. Without --unique, the
    /// key is derived from the command [default: retry-failed]
    #[arg(help_heading = "Deduplication", long, value_name = "POLICY", hide_possible_values = true)]
    on_conflict: Option<PolicyArg>,
    /// Start the job once this time has passed without another submission with the same unique key. Equivalent to
    /// `--on-conflict replace --delay TIME` [default: none]
    #[arg(
        help_heading = "Deduplication",
        long,
        value_name = "TIME",
        value_parser = units::parse_duration,
        conflicts_with_all = ["on_conflict", "delay", "run_at", "file"]
    )]
    debounce: Option<Duration>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum PolicyArg {
    Keep,
    RetryFailed,
    SkipSucceeded,
    AddIfFailed,
    Replace,
}

impl From<PolicyArg> for OnConflict {
    fn from(policy: PolicyArg) -> Self {
        match policy {
            PolicyArg::Keep => Self::Keep,
            PolicyArg::RetryFailed => Self::RetryFailed,
            PolicyArg::SkipSucceeded => Self::SkipSucceeded,
            PolicyArg::AddIfFailed => Self::AddIfFailed,
            PolicyArg::Replace => Self::Replace,
        }
    }
}

impl ConflictArgs {
    /// Returns the policy that the user chose.
    pub fn policy(self) -> Option<OnConflict> {
        self.on_conflict.map(OnConflict::from).or(self.debounce.map(|_| OnConflict::Replace))
    }

    /// Returns whether these flags need a unique key.
    pub fn needs_key(self) -> bool {
        self.once || self.policy().is_some()
    }

    /// Applies the flags to a spec, unless the spec has its own policy.
    pub fn apply(self, spec: &mut Spec) {
        spec.on_conflict = spec.on_conflict.or(self.policy());
        if let Some(delay) = self.debounce {
            spec.delay_ms = Some(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX));
        }
    }
}
