//! `raftq relay`: submits the jobs that applications enqueue in PostgreSQL transactions.

use raftq_api::endpoints::RemoveOutbox;
use raftq_common::os::{shutdown_signals::TerminationSignals, systemd};
use raftq_relay::RelayError;

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
};

#[derive(Debug, clap::Args)]
pub struct RelayArgs {
    /// URL of the PostgreSQL database, such as postgres://shop@db/shop?sslmode=verify-full
    #[arg(long, env = "RAFTQ_DATABASE_URL", hide_env_values = true, value_name = "URL")]
    database: Option<String>,
    /// Print the SQL that creates the outbox, for your own migration, and exit
    #[arg(long, conflicts_with = "remove")]
    print_schema: bool,
    /// Remove a retired database's outbox from the cluster's health check, and exit
    #[arg(long, value_name = "NAME")]
    remove: Option<String>,
}

pub async fn run(context: &CliContext, args: RelayArgs) -> CliResult {
    if args.print_schema {
        context.output.line(raftq_relay::SCHEMA.trim_end())?;
    } else if let Some(name) = args.remove {
        context.request(RemoveOutbox(name)).send().await?;
    } else {
        let url = args.database.filter(|url| url.starts_with("postgres://") || url.starts_with("postgresql://"));
        let message = "expected a URL that starts with postgres:// in --database or RAFTQ_DATABASE_URL";
        relay_until_stopped(context, &url.ok_or_else(|| CliError::usage(message))?).await?;
    }
    Ok(ExitKind::Ok)
}

async fn relay_until_stopped(context: &CliContext, url: &str) -> Result<(), CliError> {
    // The driver logs the notices of statements that change nothing, and the values of unknown URL parameters.
    raftq_server::node::log_to_stderr("info,sqlx=error");
    let mut signals = TerminationSignals::listen()?;
    systemd::notify("READY=1");

    tokio::select! {
        _ = signals.next() => Ok(()),
        error = raftq_relay::run(&context.client, url) => Err(match error {
            RelayError::Cluster(error) => error.into(),
            error => anyhow::Error::from(error).into(),
        }),
    }
}
