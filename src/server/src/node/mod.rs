//! The composition root, which starts and stops the components of a node in order.
//!
//! ```text
//!   start   listeners ─► data directory ─► supervisor ─► runtime ─► Node ─► peers ─► leader duties ─► clients
//!   stop    leader duties (drain jobs, transfer leadership) ─► clients ─► peers and Node ─► supervisor
//!           (a follower that the leader needs for its majority waits for the leader first)
//! ```
//!
//! The listeners come first, so that the most common mistake, a port in use, is detected before anything on disk
//! changes. The supervisor precedes the runtime because it must start before any thread ([`raftq_worker`]).
//!
//! Shutdown runs in reverse order, except that the leader's duties stop first, while the node can still write.
//! RocksDB's threads must exit before `main` returns, so every component is stopped explicitly instead of by its
//! destructor.

mod admin_socket;
mod bootstrap_token;
mod certificates;
mod components;
mod data_lock;
mod embedded;
mod error;
mod listeners;
mod logging;
mod output_gc;
mod reload;
mod scratch_access;
mod service_status;
mod shutdown;
mod shutdown_order;
mod start_paused;
mod startup_message;
mod startup_retry;
mod terminal;

use std::{sync::Arc, time::Duration};

use nix::sys::stat::{Mode, umask};
use raftq_common::{os::rlimit, task};
use raftq_output::OutputStore;
use raftq_worker::{OutputSink, SupervisorHandle};

use self::{
    components::NodeComponents, data_lock::DataDirLock, listeners::Listeners, shutdown::ShutdownSignals,
    startup_retry::StartupRetry,
};
use crate::config::{Config, Shell};

pub use embedded::{EmbeddedNode, Sidecar, serve_embedded};
pub use error::ServerError;
pub use logging::start_with_level as log_to_stderr;
pub use raftq_common::os::disk::{DiskSpace, disk_space};
pub use raftq_common::os::shutdown_signals::TerminationSignals;
/// Reading a backup needs no node.
pub use raftq_raft::{BackupSummary, backup_cluster, verify_backup_stream as examine_backup};
pub use reload::ConfigLoader;
pub use shutdown::ShutdownPhase;

/// The number of cores per thread that serves requests. Consensus, the log, the state machine and the stores have
/// dedicated threads, and tasks that pass work to each other are cheapest on one thread.
const CORES_PER_WORKER_THREAD: usize = 2;
/// A single thread would limit the throughput of a two-core machine with many connections, while a core is still idle.
const WORKER_THREADS_MIN: usize = 2;
/// tokio's own setting for the number of threads that serve requests. It overrides the default above.
const WORKER_THREADS_VARIABLE: &str = "TOKIO_WORKER_THREADS";
/// How long to wait for ports and files of a killed process. The kernel frees its memory first, which takes a second
/// for a few gigabytes.
const RESOURCE_RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for blocking calls at shutdown. Calls that are still blocked terminate with the process.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Idle threads take turns, so with tokio's 10 seconds, even a light load keeps every thread that a burst has started.
/// The allocator holds one or two megabytes of free memory for each.
const IDLE_THREAD_LIFETIME: Duration = Duration::from_millis(100);

/// Runs a node until it receives SIGTERM or SIGINT, is removed from its cluster, or fails.
///
/// The first signal starts a graceful shutdown: the node stops claiming jobs, gives running jobs time to finish, and
/// transfers leadership. A second signal skips the waiting. Call this before any thread is started. `reread` reloads
/// the configuration on SIGHUP.
///
/// # Errors
/// Returns an error if the node could not start or had to stop. The message suggests a fix.
pub fn serve(config: Config, reread: ConfigLoader) -> Result<(), ServerError> {
    logging::start(&config.log);
    logging::warn_ignored_settings(&config);
    raftq_worker::set_non_dumpable();
    check_test_clock(&config)?;
    let time_limit = StartupRetry::new(RESOURCE_RELEASE_TIMEOUT);
    let listeners = time_limit.retry_while_in_use(|| Listeners::open(&config.listen))?;
    start(config, listeners, reread, None)
}

/// A skip cannot be undone, and would run the schedules and delete the old jobs of a real queue. A test clock therefore
/// needs a new data directory, which also cannot belong to a larger cluster.
fn check_test_clock(config: &Config) -> Result<(), ServerError> {
    if config.test_clock && std::fs::read_dir(&config.data_dir).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(ServerError::TestClockWithData { path: config.data_dir.clone() });
    }
    Ok(())
}

/// Continues startup from the data directory. The `sidecar` program runs in the same process.
fn start(
    config: Config,
    listeners: Listeners,
    reread: ConfigLoader,
    sidecar: Option<Sidecar>,
) -> Result<(), ServerError> {
    let _lock =
        StartupRetry::new(RESOURCE_RELEASE_TIMEOUT).retry_while_in_use(|| DataDirLock::acquire(&config.data_dir))?;
    let supervisor = start_supervisor(&config)?;

    // Set the umask after starting the supervisor, so that commands create their files with the original umask.
    umask(Mode::S_IRWXG | Mode::S_IRWXO);

    // Raise the limit after starting the supervisor, so that commands keep the original limit.
    let limit = rlimit::raise_limit();
    let clients = rlimit::DescriptorBudget::from_limit(limit).clients;
    if clients < rlimit::CLIENTS_WARN_BELOW && sidecar.is_none() {
        tracing::warn!(
            "the open file limit of {limit} allows only {clients} connected clients and waiting workers; raise \
             the limit (`ulimit -Hn`, or LimitNOFILE in systemd) to allow more"
        );
    }

    disable_huge_pages();
    let runtime = request_runtime().map_err(ServerError::Runtime)?;
    let outcome = runtime.block_on(run(config, listeners, supervisor, reread, sidecar));
    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    outcome
}

/// Builds the runtime that serves requests.
///
/// The blocking pool keeps tokio's large default size. Each kind of blocking work has a smaller limit, so that no kind
/// can take the threads of another.
fn request_runtime() -> std::io::Result<tokio::runtime::Runtime> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let configured = std::env::var(WORKER_THREADS_VARIABLE).ok().and_then(|threads| threads.parse().ok());
    let default = (cores / CORES_PER_WORKER_THREAD).max(WORKER_THREADS_MIN).min(cores);
    let threads = configured.unwrap_or(default).max(1);
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_keep_alive(IDLE_THREAD_LIFETIME)
        .enable_all()
        .build()
}

/// Turns huge pages off for this process. With them, the kernel clears 2 MiB when the first byte is touched, and on a
/// virtual machine the host may first have to find that memory: two clients with requests of 15 MB held up heartbeats
/// for a second. With pages of 4 KiB, requests are otherwise as fast.
fn disable_huge_pages() {
    if let Err(error) = nix::sys::prctl::set_thp_disable(true) {
        tracing::debug!(%error, "cannot disable huge pages");
    }
}

async fn run(
    config: Config,
    listeners: Listeners,
    supervisor: SupervisorHandle,
    reread: ConfigLoader,
    sidecar: Option<Sidecar>,
) -> Result<(), ServerError> {
    let signals = ShutdownSignals::listen().map_err(ServerError::Runtime)?;
    let (reloadable, reload_task) = reload::open(&config, reread)?;

    let outcome = match sidecar {
        Some(sidecar) => embedded::run(&config, listeners, supervisor, reloadable, sidecar, signals.phase()).await,
        None => run_standalone(&config, listeners, supervisor, reloadable, &signals).await,
    };

    reload_task.inspect(tokio::task::JoinHandle::abort);
    outcome
}

/// Runs a node without a companion program until it stops.
async fn run_standalone(
    config: &Config,
    listeners: Listeners,
    supervisor: SupervisorHandle,
    reloadable: reload::ReloadableSettings,
    signals: &ShutdownSignals,
) -> Result<(), ServerError> {
    let running = NodeComponents::start(config, listeners, supervisor, reloadable).await?;
    let greet = || startup_message::run(running.node.clone(), config.clone(), running.notes.clone());
    let greeting = config.greets.then(|| task::spawn(greet()));

    let outcome = running.run_until_shutdown(signals.phase()).await;
    greeting.inspect(tokio::task::JoinHandle::abort);
    outcome
}

fn start_supervisor(config: &Config) -> Result<SupervisorHandle, ServerError> {
    let shell = match &config.shell {
        Shell::Auto => raftq_worker::Shell::detect(),
        Shell::Path(path) => raftq_worker::Shell::from_path(path),
    };

    // Commands run in `/`, so the paths that they are given must be absolute.
    let scratch = std::path::absolute(&config.scratch_dir).unwrap_or_else(|_| config.scratch_dir.clone());
    let users =
        raftq_worker::RunAsPolicy { default: config.commands.user.clone(), others: config.commands.users.clone() };
    users.check().map_err(ServerError::CommandUser)?;

    let outputs = Arc::new(OutputStore::new(config.data_dir.join("output"), config.output));
    let options = raftq_worker::SupervisorOptions {
        shell,
        users,
        pass_env: config.pool_machine.pass_env.clone(),
        outputs: OutputSink::Store(outputs),
        ..raftq_worker::SupervisorOptions::new(&scratch)
    };
    SupervisorHandle::start(options).map_err(|source| ServerError::Supervisor { scratch, source })
}
