//! Replaces the commands that the client-only build lacks. They accept any arguments and explain how to get the full
//! program, which is more helpful than an unknown subcommand.

use std::ffi::OsString;

use crate::error::CliError;

#[derive(Debug, clap::Args)]
pub struct IgnoredArgs {
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

pub fn unavailable(action: &str) -> CliError {
    CliError::usage(format!(
        "cannot {action}: this is the client-only build of raftq; use the full build on Linux, from `scripts/install`"
    ))
}

pub mod node {
    pub use super::IgnoredArgs as NodeArgs;
    use crate::error::CliResult;

    pub fn run(_: NodeArgs) -> CliResult {
        Err(super::unavailable("run a node"))
    }
}

pub mod worker {
    pub use super::IgnoredArgs as WorkerArgs;
    use crate::{GlobalArgs, error::CliResult};

    pub fn run(_: &GlobalArgs, _: WorkerArgs) -> CliResult {
        Err(super::unavailable("run a worker"))
    }
}

pub mod join {
    use std::time::Duration;

    pub use super::IgnoredArgs as JoinArgs;
    use crate::{error::CliResult, output::Console};

    pub fn run(_: Console, _: Option<Duration>, _: JoinArgs) -> CliResult {
        Err(super::unavailable("join a cluster"))
    }
}

pub mod beanstalkd {
    pub use super::IgnoredArgs as BeanstalkdArgs;
    use crate::{GlobalArgs, error::CliResult};

    pub const NOTES: &str = "The client-only build cannot run the gateway.";

    pub fn run(_: &GlobalArgs, _: BeanstalkdArgs) -> CliResult {
        Err(super::unavailable("run the beanstalkd gateway"))
    }
}

pub mod relay {
    pub use super::IgnoredArgs as RelayArgs;
    use crate::{context::CliContext, error::CliResult};

    pub fn run(_: &CliContext, _: RelayArgs) -> impl Future<Output = CliResult> {
        std::future::ready(Err(super::unavailable("run a relay")))
    }
}

pub mod runners {
    pub use super::IgnoredArgs as RunnersArgs;
    use crate::{context::CliContext, error::CliResult};

    pub fn run(_: &CliContext, _: RunnersArgs) -> impl Future<Output = CliResult> {
        std::future::ready(Err(super::unavailable("start runners")))
    }
}

/// Every backup is checked before it is stored or restored, and reading one takes the node's storage code.
pub mod backup {
    use std::{future::ready, path::Path};

    pub use super::{IgnoredArgs as BackupArgs, IgnoredArgs as RestoreArgs};
    use crate::{context::CliContext, error::CliResult};

    pub fn backup(_: &CliContext, _: &BackupArgs) -> impl Future<Output = CliResult> {
        ready(Err(super::unavailable("take a backup")))
    }

    pub fn restore(_: &CliContext, _: &RestoreArgs) -> impl Future<Output = CliResult> {
        ready(Err(super::unavailable("restore a backup")))
    }

    pub fn verify(_: &CliContext, _: &Path) -> CliResult {
        Err(super::unavailable("verify a backup"))
    }
}
