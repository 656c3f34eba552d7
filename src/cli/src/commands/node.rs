//! `raftq node`: runs a node of the cluster. Flags and environment variables override its configuration file.

use std::path::PathBuf;

use raftq_api::near;
use raftq_server::{
    config::{self, Config, ConfigError, Overrides, RawCommands, RawPool, RawRaft, RawTls},
    node,
};

use crate::error::{CliError, CliResult, ExitKind};

#[derive(Debug, clap::Args)]
pub struct NodeArgs {
    /// The node's configuration file. Without one, the node is for this machine: it listens on 127.0.0.1, forms a cluster of
    /// its own, and runs as many jobs at a time as there are cores
    #[arg(long, value_name = "FILE", env = "RAFTQ_CONFIG")]
    config: Option<PathBuf>,
    /// Form the cluster if this node is the founding member with the lowest id, and no founding member has ever been in
    /// a cluster
    #[arg(long)]
    init_if_new: bool,
    /// Allow other machines to reach this node's cluster without TLS
    #[arg(long)]
    insecure: bool,
    /// The newest feature level that this node lets its cluster use: hold it until you know that you won't go back
    #[arg(long, value_name = "N")]
    feature_level_max: Option<u32>,
    /// The entry of the log of which this node leaves out what it fails on. Its log tells the number if it is needed
    #[arg(long, value_name = "N")]
    leave_out_of: Option<u64>,
    /// This node's id. It must never have been used before
    #[arg(long, value_name = "N")]
    id: Option<u64>,
    /// The directory of the node's data
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The address to serve clients on
    #[arg(long, value_name = "HOST:PORT")]
    api: Option<String>,
    /// The address to serve other nodes on
    #[arg(long, value_name = "HOST:PORT")]
    peer: Option<String>,
    /// The address under which clients reach this node, if it differs from --api
    #[arg(long, value_name = "HOST:PORT")]
    advertise_api: Option<String>,
    /// The address under which other nodes reach this node, if it differs from --peer
    #[arg(long, value_name = "HOST:PORT")]
    advertise_peer: Option<String>,
    /// The directory for files of running commands
    #[arg(long, value_name = "DIR")]
    scratch_dir: Option<PathBuf>,
    /// The shell for `shell` commands: auto, or a path
    #[arg(long, value_name = "PATH")]
    shell: Option<String>,
    #[command(flatten)]
    tls: TlsArgs,
    #[command(flatten)]
    commands: CommandArgs,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    timers: TimerArgs,
    #[command(flatten)]
    pool: PoolArgs,
    /// Host names that clients may use, besides those in the members' addresses
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    names: Option<Vec<String>>,
    /// The log level (error, warn, info, debug), or a filter like info,raftq_raft=debug
    #[arg(long, value_name = "FILTER")]
    log_level: Option<String>,
    /// The log format: text or json
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
}

/// Flags that override `[tls]` in the file.
#[derive(Debug, clap::Args)]
#[allow(clippy::struct_field_names, reason = "each is the name of a flag")]
struct TlsArgs {
    /// The directory of the node's certificates, from raftq certs node
    #[arg(long, value_name = "DIR")]
    tls_dir: Option<PathBuf>,
    /// Whether clients speak TLS: off, optional or require
    #[arg(long, value_name = "MODE")]
    tls_api_mode: Option<String>,
    /// Whether nodes speak TLS with each other: off, optional or require
    #[arg(long, value_name = "MODE")]
    tls_peer_mode: Option<String>,
}

/// Flags that override `[commands]` in the file.
#[derive(Debug, clap::Args)]
#[allow(clippy::struct_field_names, reason = "each is the name of a flag")]
struct CommandArgs {
    /// The user under which commands run
    #[arg(long, value_name = "USER")]
    commands_user: Option<String>,
    /// Other users that a job may name
    #[arg(long, value_name = "USER,...", value_delimiter = ',')]
    commands_users: Option<Vec<String>>,
    /// What this node's pool runs: exec, sleep
    #[arg(long, value_name = "KIND,...", value_delimiter = ',')]
    commands_kinds: Option<Vec<String>>,
    /// Accept that commands run under the node's own user, where tokens are required
    #[arg(long, value_name = "true|false")]
    commands_same_user: Option<bool>,
}

/// Flags that override `[output]` in the file.
#[derive(Debug, clap::Args)]
#[allow(clippy::struct_field_names, reason = "each is the name of a flag")]
struct OutputArgs {
    /// How much of each stream of a command's output is kept, in MiB
    #[arg(long, value_name = "MB")]
    output_stream_mb: Option<u64>,
    /// How much output of all commands this node keeps, in MiB [default: a tenth of the disk]
    #[arg(long, value_name = "MB")]
    output_node_mb: Option<u64>,
    /// How many days output is kept after a command has ended
    #[arg(long, value_name = "N")]
    output_days: Option<u32>,
}

/// Flags that override `[raft]` in the file.
#[derive(Debug, clap::Args)]
struct TimerArgs {
    /// A set of values for Raft's timers: lan, wan or test
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// The time between two heartbeats of a leader
    #[arg(long, value_name = "MS")]
    heartbeat_ms: Option<u64>,
    /// The shortest time that a node waits for a leader before it stands for election
    #[arg(long, value_name = "MS")]
    election_min_ms: Option<u64>,
    /// The longest such time; also how long a leader without a majority still acts as leader
    #[arg(long, value_name = "MS")]
    election_max_ms: Option<u64>,
    /// Elect a new leader at once if the leader's process is seen to be gone
    #[arg(long, value_name = "true|false")]
    crash_hint: Option<bool>,
}

/// Flags that override `[pool]` in the file, which counts for new clusters only.
#[derive(Debug, clap::Args)]
#[allow(clippy::struct_field_names, reason = "each is the name of a flag")]
struct PoolArgs {
    /// How many commands the leader runs at once, for a new cluster. Later use: raftq pool resize
    #[arg(long, value_name = "N")]
    pool_size: Option<u32>,
    /// The queues from which the leader's pool takes jobs, for a new cluster
    #[arg(long, value_name = "QUEUE,...", value_delimiter = ',')]
    pool_queues: Option<Vec<String>>,
    /// Whether the leader's pool takes jobs, for a new cluster
    #[arg(long, value_name = "true|false")]
    pool_active: Option<bool>,
    /// How long a new leader waits for the old leader's pool to stop its commands, for a new cluster
    #[arg(long, value_name = "MS")]
    pool_timeout_ms: Option<u64>,
}

impl From<TlsArgs> for RawTls {
    fn from(args: TlsArgs) -> Self {
        Self { dir: args.tls_dir, api_mode: args.tls_api_mode, peer_mode: args.tls_peer_mode, ..Self::default() }
    }
}

impl From<CommandArgs> for RawCommands {
    fn from(args: CommandArgs) -> Self {
        Self {
            user: args.commands_user,
            users: args.commands_users,
            kinds: args.commands_kinds,
            same_user: args.commands_same_user,
        }
    }
}

impl From<OutputArgs> for config::RawOutput {
    fn from(args: OutputArgs) -> Self {
        Self { stream_mb: args.output_stream_mb, node_mb: args.output_node_mb, days: args.output_days }
    }
}

impl From<TimerArgs> for RawRaft {
    fn from(args: TimerArgs) -> Self {
        Self {
            profile: args.profile,
            heartbeat_ms: args.heartbeat_ms,
            election_min_ms: args.election_min_ms,
            election_max_ms: args.election_max_ms,
            crash_hint: args.crash_hint,
        }
    }
}

impl From<PoolArgs> for RawPool {
    fn from(args: PoolArgs) -> Self {
        Self {
            active: args.pool_active,
            size: args.pool_size,
            queues: args.pool_queues,
            timeout_ms: args.pool_timeout_ms,
        }
    }
}

impl NodeArgs {
    fn overrides(self) -> Overrides {
        Overrides {
            id: self.id,
            data_dir: self.data_dir,
            api: self.api,
            peer: self.peer,
            advertise_api: self.advertise_api,
            advertise_peer: self.advertise_peer,
            scratch_dir: self.scratch_dir,
            shell: self.shell,
            names: self.names,
            pool: self.pool.into(),
            raft: self.timers.into(),
            tls: self.tls.into(),
            commands: self.commands.into(),
            output: self.output.into(),
            log: config::RawLogging { level: self.log_level, format: self.log_format },
            insecure: self.insecure.then_some(true),
            feature_level_max: self.feature_level_max,
            leave_out_of: self.leave_out_of,
            init_if_new: self.init_if_new.then_some(true),
            member: None,
        }
    }
}

/// Variables and prefixes (`TOKEN` covers `TOKEN_FILE`) that belong to clients, commands, tests and packages. They can
/// legitimately be set in a node's environment.
const NON_NODE_VARIABLES: [&str; 31] = [
    "ATTEMPT",
    "BACKUP",
    "BENCH",
    "BIN",
    "BOOTSTRAP",
    "CA",
    "CACHE",
    "CHECKPOINT",
    "COMPLETE",
    "CONFIG",
    "CRASH",
    "CUT",
    "DATA",
    "DEMO",
    "DRILL",
    "FAILED",
    "FAILURE",
    "INSTALL",
    "JOB",
    "JOBS",
    "LEASE",
    "OP",
    "PICTURES",
    "RESULT",
    "RESULTS",
    "ROCKSDB",
    "SEEDS",
    "SERVER",
    "SUBMIT",
    "TEST",
    "TOKEN",
];

/// Returns a warning for each unknown `RAFTQ_` variable.
fn unknown_variables(names: impl Iterator<Item = String>) -> Vec<String> {
    let known = Overrides::variables();
    let known: Vec<&str> = known.iter().map(String::as_str).collect();
    let name = |name: String| name.strip_prefix("RAFTQ_").map(str::to_owned);
    let is_known = |name: &String| known.contains(&name.to_lowercase().as_str()) || is_non_node_variable(name);
    let unknown = names.filter_map(name).filter(|name| !is_known(name)).map(|name| {
        let meant = near(&name.to_lowercase(), &known).map(|near| near.replace('`', "").to_uppercase());
        let meant = meant.map(|meant| format!("; did you mean RAFTQ_{meant}?")).unwrap_or_default();
        format!("unknown variable RAFTQ_{name} has no effect{meant}")
    });
    unknown.collect()
}

fn is_non_node_variable(name: &str) -> bool {
    let group = name.split_once('_').map_or(name, |(group, _)| group);
    NON_NODE_VARIABLES.contains(&group) || name == "WORKER_FLAGS"
}

/// Runs the node. Call this before any thread is started.
pub fn run(args: NodeArgs) -> CliResult {
    let path = args.config.clone();
    let variables = Overrides::from_environment().map_err(|error| CliError::usage(error.to_string()))?;
    let overrides = args.overrides().or(variables);
    let unknown = unknown_variables(std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()));
    let read = move || {
        let mut config = match &path {
            Some(path) => Config::load(path, overrides.clone())?,
            None => Config::local(overrides.clone())?,
        };
        config.without_effect.extend(unknown.iter().cloned());
        Ok::<_, ConfigError>(config)
    };
    let config = read().map_err(|error| CliError::usage(error.to_string()))?;
    node::serve(config, Box::new(read)).map_err(CliError::Server)?;
    Ok(ExitKind::Ok)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        node: NodeArgs,
    }

    #[test]
    fn flags_override_every_config_section() {
        let line = "node --config n.toml --pool-size 3 --pool-queues a,b --pool-active false --names q.example --profile wan \
                    --election-max-ms 900 --crash-hint false";
        let overrides = TestCli::try_parse_from(line.split_whitespace()).expect("parses").node.overrides();
        let queues = Some(vec!["a".to_owned(), "b".to_owned()]);
        assert_eq!(overrides.pool, RawPool { active: Some(false), size: Some(3), queues, timeout_ms: None });
        assert_eq!((overrides.raft.election_max_ms, overrides.raft.crash_hint), (Some(900), Some(false)));
        assert_eq!(overrides.names, Some(vec!["q.example".to_owned()]));
    }

    #[test]
    fn unknown_variable_warns_with_suggestion() {
        let told = |name: &str| unknown_variables(std::iter::once(name.to_owned())).pop();
        for name in ["RAFTQ_POOL_SIZE", "RAFTQ_TOKEN_FILE", "RAFTQ_CA", "RAFTQ_TEST_WALL_OFFSET_MS", "PATH", "RAFTQ"] {
            assert_eq!(told(name), None);
        }
        for (name, meant) in [
            ("RAFTQ_POOLSIZE", "did you mean RAFTQ_POOL_SIZE?"),
            ("RAFTQ_TLSDIR", "did you mean RAFTQ_TLS_DIR?"),
            ("RAFTQ_WEATHER", "has no effect"),
        ] {
            assert!(told(name).is_some_and(|told| told.ends_with(meant)), "{:?}", told(name));
        }
    }
}
