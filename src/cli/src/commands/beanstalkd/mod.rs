//! `raftq beanstalkd`: a drop-in replacement for beanstalkd that accepts the same flags.
//!
//! The process binds its socket before starting anything else, so early clients wait instead of failing to connect.

mod temp_dir;

use std::path::{Path, PathBuf};

use clap::{CommandFactory, parser::ValueSource};
use nix::unistd::{Gid, User, initgroups, setgid, setuid};
use raftq_api::WorkerRef;
use raftq_beanstalkd::{BoundSocket, BridgeOptions, LEADER_TIMEOUT, LifecycleEvent, LifecycleEvents, ListenAddress};
use raftq_client::Client;
use raftq_common::{
    os::{shutdown_signals::TerminationSignals, systemd},
    token::Secret,
};
use raftq_server::node::{self, EmbeddedNode, ShutdownPhase};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::{
    Cli, GlobalArgs, context,
    error::{CliError, CliResult, ExitKind},
    output::Console,
    parse::units,
    requests::token_source,
};
use temp_dir::TempDataDir;

pub const NOTES: &str = "\
Without --server or RAFTQ_SERVER, runs an embedded single-node cluster as a drop-in replacement for beanstalkd.

On SIGUSR1, this process starts rejecting new jobs. On SIGTERM, it releases all reserved jobs and exits.

Examples:
  raftq beanstalkd --server n1:7401,n2:7401,n3:7401
  raftq beanstalkd -b /var/lib/beanstalkd";

/// The maximum body size: the 1 MiB limit of a job spec, minus space for the other fields.
const JOB_BYTES_MAX: u64 = (1 << 20) - 1_024;
const JOB_BYTES_DEFAULT: u64 = 65_535;
const LOOPBACK: &str = "127.0.0.1";
const ALL_INTERFACES: &str = "0.0.0.0";

#[derive(Debug, clap::Args)]
pub struct BeanstalkdArgs {
    /// Listen on this address, or on a Unix socket with unix:PATH [default: 127.0.0.1]
    #[arg(short = 'l', long = "listen", value_name = "ADDR")]
    address: Option<String>,
    /// Listen on this TCP port
    #[arg(short = 'p', long = "port", value_name = "PORT", default_value_t = 11300)]
    port: u16,
    /// Store the embedded cluster's jobs in this directory [default: a temporary directory that is deleted on exit]
    #[arg(short = 'b', long = "data-dir", value_name = "DIR", value_parser = units::parse_path())]
    data_dir: Option<PathBuf>,
    /// Maximum size of a job body, up to 1047552 bytes
    #[arg(short = 'z', long = "job-bytes", value_name = "BYTES", default_value_t = JOB_BYTES_DEFAULT)]
    job_bytes: u64,
    /// Switch to this user after opening the port [default: the current user]
    #[arg(short = 'u', long = "user", value_name = "USER")]
    user: Option<String>,
    /// Allow connections from other machines. The protocol has no authentication, so any client can put and reserve
    /// jobs
    #[arg(long, env = "RAFTQ_INSECURE", hide_env_values = true)]
    insecure: bool,
    /// Retain jobs in the cluster's history after their worker deletes them
    #[arg(long)]
    keep_finished: bool,
    /// Log more detail. Use -VV to log every command
    #[arg(short = 'V', long = "verbose", action = clap::ArgAction::Count)]
    verbose: u8,
    /// Print the version
    #[arg(short = 'v', long = "version")]
    version: bool,
    /// Ignored, because raftq syncs every acknowledged job to disk
    #[arg(help_heading = "Ignored beanstalkd options", short = 'f', long = "sync-ms", value_name = "MS")]
    sync_ms: Option<u64>,
    /// Ignored, because raftq syncs every acknowledged job to disk
    #[arg(help_heading = "Ignored beanstalkd options", short = 'F', long = "never-sync")]
    never_sync: bool,
    /// Ignored, because raftq manages the size of log files
    #[arg(help_heading = "Ignored beanstalkd options", short = 's', long = "log-bytes", value_name = "BYTES")]
    log_bytes: Option<u64>,
    /// Ignored, because raftq compacts the log automatically
    #[arg(help_heading = "Ignored beanstalkd options", short = 'c', long = "compact")]
    compact: bool,
    /// Ignored, because raftq compacts the log automatically
    #[arg(help_heading = "Ignored beanstalkd options", short = 'n', long = "never-compact")]
    never_compact: bool,
}

/// Runs until the process receives a shutdown signal. Call this before starting any thread.
pub fn run(global_args: &GlobalArgs, args: BeanstalkdArgs) -> CliResult {
    let output = Console::detect(global_args.json).nonblocking();
    if args.version {
        output.line(&format!("beanstalkd {} (raftq {})", raftq_beanstalkd::VERSION, env!("CARGO_PKG_VERSION")))?;
        return Ok(ExitKind::Ok);
    }

    let has_cluster = has_explicit_cluster();
    args.warn_ignored_flags(output, has_cluster);
    let bound = args.bind(output)?;

    // Read the token before switching users, because the new user may not have access to the file.
    let token = if has_cluster { token_source::find(global_args)? } else { None };
    if let Some(user) = &args.user {
        drop_privileges(user)?;
    }

    if has_cluster { serve(global_args, &args, bound, token) } else { serve_standalone(&args, bound) }
}

impl BeanstalkdArgs {
    /// Warns about flags that have no effect.
    fn warn_ignored_flags(&self, output: Console, has_cluster: bool) {
        if has_cluster && self.data_dir.is_some() {
            output.note("-b has no effect: jobs are stored in the cluster that --server or RAFTQ_SERVER specifies");
        }

        for (flag, is_given) in [
            ("-f", self.sync_ms.is_some()),
            ("-F", self.never_sync),
            ("-s", self.log_bytes.is_some()),
            ("-c", self.compact),
            ("-n", self.never_compact),
        ] {
            if is_given {
                output
                    .note(&format!("{flag} has no effect: raftq always syncs a job to disk before it acknowledges it"));
            }
        }

        if self.job_bytes > JOB_BYTES_MAX {
            output.note(&format!("the maximum job size is {JOB_BYTES_MAX} bytes"));
        }
    }

    /// Builds the options. `worker` is the worker ID of this process in the cluster.
    fn options(&self, worker: String) -> BridgeOptions {
        BridgeOptions {
            worker: WorkerRef {
                id: worker.into(),
                host: raftq_worker::host_name().into(),
                pid: std::process::id(),
                instance: None,
            },
            job_bytes_max: self.job_bytes.min(JOB_BYTES_MAX) as u32,
            keep_finished: self.keep_finished,
            owns_cluster: false,
        }
    }

    fn bind(&self, output: Console) -> Result<BoundSocket, CliError> {
        let bound = match BoundSocket::from_systemd() {
            Some(inherited) => {
                inherited.map_err(|error| CliError::usage(format!("cannot use the inherited socket: {error}")))?
            }
            None => self.open(output)?,
        };
        match bound.address().filter(|_| bound.is_remotely_reachable() && !self.insecure) {
            Some(address) => Err(CliError::usage(format!(
                "anyone who can connect to {address} could submit and reserve jobs; listen on {LOOPBACK}, or accept \
                 the risk with --insecure or RAFTQ_INSECURE=1"
            ))),
            None => Ok(bound),
        }
    }

    fn open(&self, output: Console) -> Result<BoundSocket, CliError> {
        let host = match (&self.address, self.insecure) {
            (Some(address), _) => address,
            (None, true) => ALL_INTERFACES,
            (None, false) => {
                output.note(&format!(
                    "listening on {LOOPBACK} only; to let other machines connect, set RAFTQ_INSECURE=1 or specify \
                     an address with -l"
                ));
                LOOPBACK
            }
        };
        let bound = ListenAddress::new(host, self.port).bind();
        bound.map_err(|error| CliError::usage(format!("cannot listen on {host}, port {}: {error}", self.port)))
    }

    fn log_level(&self) -> &'static str {
        match self.verbose {
            0 => "warn",
            1 => "info",
            _ => "info,raftq_beanstalkd=debug",
        }
    }
}

/// Drops root privileges, as beanstalkd does.
fn drop_privileges(name: &str) -> Result<(), CliError> {
    let refused = |error: nix::Error| CliError::usage(format!("cannot become user {name}: {error}"));
    let user = User::from_name(name).map_err(refused)?;
    let user = user.ok_or_else(|| CliError::usage(format!("user '{name}' not found")))?;
    if user.uid == nix::unistd::geteuid() {
        return Ok(());
    }
    let login = std::ffi::CString::new(name).expect("a user with this name exists");
    let gid: Gid = user.gid;
    initgroups(&login, gid).and_then(|()| setgid(gid)).and_then(|()| setuid(user.uid)).map_err(refused)
}

/// Returns whether the user specified a cluster. The default value of `--server` is ignored.
fn has_explicit_cluster() -> bool {
    let Ok(matches) = Cli::command().try_get_matches() else { return false };
    let Some((_, matches)) = matches.subcommand() else { return false };
    let is_named = matches.value_source("server").is_some_and(|source| source != ValueSource::DefaultValue);
    let mut servers = matches.get_many::<String>("server").into_iter().flatten();
    matches.value_source("credentials").is_some() || is_named && servers.any(|server| !server.trim().is_empty())
}

/// Creates a client. `token_file` is the file that the token came from.
fn build_client(
    servers: Vec<String>,
    ca: Option<&Path>,
    token: Option<Secret>,
    token_file: Option<&Path>,
) -> Result<Client, CliError> {
    let options = raftq_client::Options {
        timeout: LEADER_TIMEOUT,
        patience: LEADER_TIMEOUT,
        user: context::current_user(),
        ..raftq_client::Options::new(servers)
    };
    Ok(Client::with_token_from_file(options, ca, token, token_file)?)
}

/// Serves clients as a proxy for an external cluster.
fn serve(global_args: &GlobalArgs, args: &BeanstalkdArgs, bound: BoundSocket, token: Option<Secret>) -> CliResult {
    node::log_to_stderr(args.log_level());
    raftq_common::os::rlimit::raise_limit();
    let client =
        build_client(global_args.server.clone(), global_args.ca.as_deref(), token, global_args.token_file.as_deref())?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;

    runtime.block_on(async {
        let stop = CancellationToken::new();
        let mut signals = TerminationSignals::listen()?;
        let stopping = stop.clone();
        tokio::spawn(async move {
            signals.next().await;
            stopping.cancel();
        });

        systemd::notify("READY=1");
        let options = args.options(format!("beanstalkd-{}-{}", raftq_worker::host_name(), std::process::id()));
        let events = LifecycleEvents { started: Box::pin(std::future::ready(())), drain: drain_signal()?, stop };
        raftq_beanstalkd::serve(bound.listen()?, client, options, events).await;
        Ok(ExitKind::Ok)
    })
}

/// Returns a future that resolves on SIGUSR1.
fn drain_signal() -> std::io::Result<LifecycleEvent> {
    let mut signals = signal(SignalKind::user_defined1())?;
    Ok(Box::pin(async move {
        signals.recv().await;
    }))
}

/// Serves clients from an embedded single-node cluster.
fn serve_standalone(args: &BeanstalkdArgs, bound: BoundSocket) -> CliResult {
    let temporary = args.data_dir.is_none().then(TempDataDir::new).transpose()?;
    let data_dir = match (&args.data_dir, &temporary) {
        // Use a subdirectory, because the directory may contain beanstalkd's own log.
        (Some(directory), _) => directory.join("raftq"),
        (None, Some(temporary)) => temporary.path.join("data"),
        (None, None) => unreachable!("a process without a directory has a temporary one"),
    };

    // The embedded cluster has no other worker with this name.
    let options = BridgeOptions { owns_cluster: true, ..args.options("beanstalkd".to_owned()) };
    let sidecar = move |embedded: EmbeddedNode| -> LifecycleEvent {
        Box::pin(async move {
            if let Err(failure) = serve_as_sidecar(embedded, bound, options).await {
                tracing::error!(%failure, "cannot serve clients");
            }
        })
    };

    node::serve_embedded(data_dir, args.log_level(), Box::new(sidecar)).map_err(CliError::Server)?;
    Ok(ExitKind::Ok)
}

async fn serve_as_sidecar(embedded: EmbeddedNode, bound: BoundSocket, options: BridgeOptions) -> Result<(), CliError> {
    let EmbeddedNode { api, mut serves, mut phase } = embedded;
    let client = build_client(vec![api], None, None, None)?;
    let started = Box::pin(async move { drop(serves.wait_for(|serves| *serves).await) });

    let stop = CancellationToken::new();
    let stopping = stop.clone();
    tokio::spawn(async move {
        drop(phase.wait_for(|phase| *phase != ShutdownPhase::Serving).await);
        stopping.cancel();
    });

    let listener = bound.listen()?;
    let events = LifecycleEvents { started, drain: drain_signal()?, stop };
    raftq_beanstalkd::serve(listener, client, options, events).await;
    Ok(())
}
