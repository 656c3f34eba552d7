//! `raftq beanstalkd`: a drop-in replacement for beanstalkd that accepts the same flags.
//!
//! The process binds its socket before starting anything else, so early clients wait instead of failing to connect.

mod temp_dir;

use std::path::{Path, PathBuf};

use clap::{CommandFactory, parser::ValueSource};
use nix::unistd::{Gid, User, initgroups, setgid, setuid};
use raftq_api::WorkerRef;
use raftq_beanstalkd::{Address, Bound, Event, Events, Options, PATIENCE};
use raftq_client::Client;
use raftq_common::{
    os::{shutdown_signals::Ending, systemd},
    token::Secret,
};
use raftq_server::node::{self, Inside, Phase};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::{
    Cli, Common, context,
    error::{Exit, Failure, Outcome},
    output::Output,
    parse::units,
    requests::token_source,
};
use temp_dir::Temporary;

pub const NOTES: &str = "Without --server and RAFTQ_SERVER it starts a cluster of one node inside, and so takes the place of beanstalkd.\n\n\
                         SIGUSR1: refuse new jobs here from now on. SIGTERM: give back what clients hold, and end.\n\n\
                         Examples:\n  raftq beanstalkd --server n1:7401,n2:7401,n3:7401\n  raftq beanstalkd -b /var/lib/beanstalkd";

/// The maximum body size: the 1 MiB limit of a job spec, minus space for the other fields.
const JOB_BYTES_MAX: u64 = (1 << 20) - 1_024;
const JOB_BYTES_DEFAULT: u64 = 65_535;
const LOOPBACK: &str = "127.0.0.1";
const EVERYWHERE: &str = "0.0.0.0";

#[derive(Debug, clap::Args)]
pub struct BeanstalkdArgs {
    /// Listen on this address, or on a local socket at unix:PATH [default: 127.0.0.1]
    #[arg(short = 'l', long = "listen", value_name = "ADDR")]
    address: Option<String>,
    /// Listen on this port
    #[arg(short = 'p', long = "port", value_name = "PORT", default_value_t = 11300)]
    port: u16,
    /// Keep the jobs of the cluster inside in this directory [default: a temporary one, until the process ends]
    #[arg(short = 'b', long = "data-dir", value_name = "DIR", value_parser = units::path())]
    data_dir: Option<PathBuf>,
    /// The largest job, up to 1047552 bytes
    #[arg(short = 'z', long = "job-bytes", value_name = "BYTES", default_value_t = JOB_BYTES_DEFAULT)]
    job_bytes: u64,
    /// Become this user once the port is open
    #[arg(short = 'u', long = "user", value_name = "USER")]
    user: Option<String>,
    /// Let other machines connect. There are no passwords: whoever reaches the port can put and take jobs
    #[arg(long, env = "RAFTQ_INSECURE", hide_env_values = true)]
    insecure: bool,
    /// Keep deleted jobs in the cluster's history, if their worker deleted them
    #[arg(long)]
    keep_finished: bool,
    /// Log more: what happens, and with -VV each command
    #[arg(short = 'V', long = "verbose", action = clap::ArgAction::Count)]
    verbose: u8,
    /// Print the version
    #[arg(short = 'v', long = "version")]
    version: bool,
    /// Has no effect: every acknowledged job is synced to disk
    #[arg(short = 'f', long = "sync-ms", value_name = "MS")]
    sync_ms: Option<u64>,
    /// Has no effect: every acknowledged job is synced to disk
    #[arg(short = 'F', long = "never-sync")]
    never_sync: bool,
    /// Has no effect
    #[arg(short = 's', long = "log-bytes", value_name = "BYTES")]
    log_bytes: Option<u64>,
    /// Has no effect
    #[arg(short = 'c', long = "compact")]
    compact: bool,
    /// Has no effect
    #[arg(short = 'n', long = "never-compact")]
    never_compact: bool,
}

/// Runs until the process receives a shutdown signal. Call this before starting any thread.
pub fn run(common: &Common, args: BeanstalkdArgs) -> Outcome {
    let output = Output::choose(common.json).without_waiting();
    if args.version {
        output.line(&format!("beanstalkd {} (raftq {})", raftq_beanstalkd::VERSION, env!("CARGO_PKG_VERSION")))?;
        return Ok(Exit::Ok);
    }
    args.remarks(output);
    let bound = args.bind(output)?;
    let has_cluster = names_a_cluster();
    // Read the token before switching users, because the new user may not have access to the file.
    let token = if has_cluster { token_source::find(common)? } else { None };
    if let Some(user) = &args.user {
        become_user(user)?;
    }
    match has_cluster {
        true => serve(common, &args, bound, token),
        false => serve_alone(&args, bound),
    }
}

impl BeanstalkdArgs {
    /// Warns about flags that have no effect.
    fn remarks(&self, output: Output) {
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
            output.note(&format!("the largest job is {JOB_BYTES_MAX} bytes here"));
        }
    }

    /// Builds the options. `worker` is the worker ID of this process in the cluster.
    fn options(&self, worker: String) -> Options {
        Options {
            worker: WorkerRef { id: worker.into(), host: raftq_worker::host_name().into(), pid: std::process::id() },
            job_bytes_max: self.job_bytes.min(JOB_BYTES_MAX) as u32,
            keep_finished: self.keep_finished,
            owns_cluster: false,
        }
    }

    fn bind(&self, output: Output) -> Result<Bound, Failure> {
        let bound = match Bound::inherited() {
            Some(inherited) => inherited.map_err(|error| Failure::usage(format!("the inherited socket: {error}")))?,
            None => self.open(output)?,
        };
        match bound.address().filter(|_| bound.is_open_to_others() && !self.insecure) {
            Some(address) => Err(Failure::usage(format!(
                "anyone who can connect to {address} could put and take jobs; listen on {LOOPBACK}, or allow it \
                 with --insecure or RAFTQ_INSECURE=1"
            ))),
            None => Ok(bound),
        }
    }

    fn open(&self, output: Output) -> Result<Bound, Failure> {
        let host = match (&self.address, self.insecure) {
            (Some(address), _) => address,
            (None, true) => EVERYWHERE,
            (None, false) => {
                output.note(&format!(
                    "listens on {LOOPBACK} only; to let other machines connect, set RAFTQ_INSECURE=1 or name an address with -l"
                ));
                LOOPBACK
            }
        };
        let bound = Address::new(host, self.port).bind();
        bound.map_err(|error| Failure::usage(format!("cannot listen on {host}, port {}: {error}", self.port)))
    }

    fn log_level(&self) -> &'static str {
        match self.verbose {
            0 => "warn",
            1 => "info",
            _ => "info,raftq::beanstalkd=debug",
        }
    }
}

/// Drops root privileges, as beanstalkd does.
fn become_user(name: &str) -> Result<(), Failure> {
    let refused = |error: nix::Error| Failure::usage(format!("cannot become user {name}: {error}"));
    let user = User::from_name(name).map_err(refused)?;
    let user = user.ok_or_else(|| Failure::usage(format!("there is no user {name}")))?;
    if user.uid == nix::unistd::geteuid() {
        return Ok(());
    }
    let login = std::ffi::CString::new(name).expect("a user with this name exists");
    let gid: Gid = user.gid;
    initgroups(&login, gid).and_then(|()| setgid(gid)).and_then(|()| setuid(user.uid)).map_err(refused)
}

/// Returns whether the user specified a cluster. The default value of `--server` is ignored.
fn names_a_cluster() -> bool {
    let Ok(matches) = Cli::command().try_get_matches() else { return false };
    let Some((_, matches)) = matches.subcommand() else { return false };
    let is_named = matches.value_source("server").is_some_and(|source| source != ValueSource::DefaultValue);
    let mut servers = matches.get_many::<String>("server").into_iter().flatten();
    is_named && servers.any(|server| !server.trim().is_empty())
}

/// Creates a client. `token_file` is the file that the token came from.
fn client_of(
    servers: Vec<String>,
    ca: Option<&Path>,
    token: Option<Secret>,
    token_file: Option<&Path>,
) -> Result<Client, Failure> {
    let options = raftq_client::Options {
        timeout: PATIENCE,
        patience: PATIENCE,
        user: context::user(),
        ..raftq_client::Options::new(servers)
    };
    Ok(Client::with_token_of(options, ca, token, token_file)?)
}

/// Serves clients as a proxy for an external cluster.
fn serve(common: &Common, args: &BeanstalkdArgs, bound: Bound, token: Option<Secret>) -> Outcome {
    node::log_to_stderr(args.log_level());
    raftq_common::os::rlimit::raise_limit();
    let client = client_of(common.server.clone(), common.ca.as_deref(), token, common.token_file.as_deref())?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let stop = CancellationToken::new();
        let (mut ending, stopping) = (Ending::listen()?, stop.clone());
        tokio::spawn(async move {
            ending.next().await;
            stopping.cancel();
        });
        systemd::tell("READY=1");
        let options = args.options(format!("beanstalkd-{}-{}", raftq_worker::host_name(), std::process::id()));
        let events = Events { started: Box::pin(std::future::ready(())), drain: drain()?, stop };
        raftq_beanstalkd::serve(bound.listen()?, client, options, events).await;
        Ok(Exit::Ok)
    })
}

/// Returns a future that resolves on SIGUSR1.
fn drain() -> std::io::Result<Event> {
    let mut told = signal(SignalKind::user_defined1())?;
    Ok(Box::pin(async move {
        told.recv().await;
    }))
}

/// Serves clients from an embedded single-node cluster.
fn serve_alone(args: &BeanstalkdArgs, bound: Bound) -> Outcome {
    let temporary = args.data_dir.is_none().then(Temporary::new).transpose()?;
    let data_dir = match (&args.data_dir, &temporary) {
        // Use a subdirectory, because the directory may contain beanstalkd's own log.
        (Some(directory), _) => directory.join("raftq"),
        (None, Some(temporary)) => temporary.path.join("data"),
        (None, None) => unreachable!("a process without a directory has a temporary one"),
    };
    // The embedded cluster has no other worker with this name.
    let options = Options { owns_cluster: true, ..args.options("beanstalkd".to_owned()) };
    let beside = move |inside: Inside| -> Event {
        Box::pin(async move {
            if let Err(failure) = serve_beside(inside, bound, options).await {
                tracing::error!(%failure, "clients can't be served");
            }
        })
    };
    node::serve_alone(data_dir, args.log_level(), Box::new(beside)).map_err(Failure::Server)?;
    Ok(Exit::Ok)
}

async fn serve_beside(inside: Inside, bound: Bound, options: Options) -> Result<(), Failure> {
    let Inside { api, mut serves, mut phase } = inside;
    let client = client_of(vec![api], None, None, None)?;
    let started = Box::pin(async move { drop(serves.wait_for(|serves| *serves).await) });
    let stop = CancellationToken::new();
    let stopping = stop.clone();
    tokio::spawn(async move {
        drop(phase.wait_for(|phase| *phase != Phase::Serve).await);
        stopping.cancel();
    });
    raftq_beanstalkd::serve(bound.listen()?, client, options, Events { started, drain: drain()?, stop }).await;
    Ok(())
}
