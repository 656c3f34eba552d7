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
    /// Configuration file [default: none, which runs a single-node cluster on 127.0.0.1 with one pool slot per core]
    #[arg(long, value_name = "FILE", env = "RAFTQ_CONFIG")]
    config: Option<PathBuf>,
    /// Initialize the cluster if this node has the lowest ID among the initial members and all of them are new
    #[arg(long)]
    init_if_new: bool,
    /// Run a single node for an application's tests, which can skip time. The data directory must be new
    #[arg(long)]
    test_clock: bool,
    /// Pause all queues before serving clients, to inspect a cluster after an incident. Pass this to every node
    #[arg(help_heading = "Upgrades and recovery", long)]
    paused: bool,
    /// Allow other machines to reach the cluster without TLS
    #[arg(help_heading = "Network", long)]
    insecure: bool,
    /// Users of this machine that the node admits without a token: owner, group:NAME or everyone [default: owner, or
    /// everyone with --insecure]
    #[arg(help_heading = "Network", long, value_name = "WHO")]
    local_users: Option<String>,
    /// Highest feature level that this node allows. Pin the level while you might still downgrade [default: no limit]
    #[arg(help_heading = "Upgrades and recovery", long, value_name = "N")]
    feature_level_max: Option<u32>,
    /// Skip the part of this log entry that causes a panic. The node's log reports the index [default: none]
    #[arg(help_heading = "Upgrades and recovery", long, value_name = "N")]
    leave_out_of: Option<u64>,
    /// Node ID. Never reuse an ID with an empty data directory [default: from the configuration file, otherwise 1]
    #[arg(long, value_name = "N")]
    id: Option<u64>,
    /// Directory for the node's data [default: from the configuration file, otherwise a per-user data directory]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Memory that the node can use, in MiB [default: the limit of its cgroup, otherwise the machine's memory]
    #[arg(long, value_name = "MB")]
    memory_mb: Option<u64>,
    /// Listen address for clients [default: this node's member entry in the configuration file]
    #[arg(help_heading = "Network", long, value_name = "HOST:PORT")]
    api: Option<String>,
    /// Listen address for other nodes [default: this node's member entry in the configuration file]
    #[arg(help_heading = "Network", long, value_name = "HOST:PORT")]
    peer: Option<String>,
    /// Address that clients connect to [default: the value of --api]
    #[arg(help_heading = "Network", long, value_name = "HOST:PORT")]
    advertise_api: Option<String>,
    /// Address that other nodes connect to [default: the value of --peer]
    #[arg(help_heading = "Network", long, value_name = "HOST:PORT")]
    advertise_peer: Option<String>,
    /// Directory for the temporary files of running commands [default: `scratch` in the data directory]
    #[arg(help_heading = "Job commands", long, value_name = "DIR")]
    scratch_dir: Option<PathBuf>,
    /// Shell for shell commands, as a path or `auto`. `auto` selects bash with pipefail, or sh if bash is missing
    /// [default: auto]
    #[arg(help_heading = "Job commands", long, value_name = "PATH")]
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
    /// Hostnames that clients can use in addition to the members' addresses [default: none]
    #[arg(help_heading = "Network", long, value_name = "NAME,...", value_delimiter = ',')]
    names: Option<Vec<String>>,
    /// Log level (error, warn, info, debug, trace or off), or a filter such as `info,raftq_raft=debug` [default: info]
    #[arg(help_heading = "Logging", long, value_name = "FILTER")]
    log_level: Option<String>,
    /// Log format: text or json [default: text]
    #[arg(help_heading = "Logging", long, value_name = "FORMAT")]
    log_format: Option<String>,
}

/// Flags that override `[tls]` in the file.
#[derive(Debug, clap::Args)]
#[allow(clippy::struct_field_names, reason = "each is the name of a flag")]
struct TlsArgs {
    /// Directory with the node's certificates from `raftq certs node` [default: none, which disables TLS]
    #[arg(help_heading = "TLS", long, value_name = "DIR")]
    tls_dir: Option<PathBuf>,
    /// TLS mode for clients: off, optional or require [default: require, if the node has certificates]
    #[arg(help_heading = "TLS", long, value_name = "MODE")]
    tls_api_mode: Option<String>,
    /// TLS mode between nodes: off, optional or require [default: require, if the node has certificates]
    #[arg(help_heading = "TLS", long, value_name = "MODE")]
    tls_peer_mode: Option<String>,
}

/// Flags that override `[commands]` in the file.
#[derive(Debug, clap::Args)]
#[allow(clippy::struct_field_names, reason = "each is the name of a flag")]
struct CommandArgs {
    /// User that commands run as [default: the node's user]
    #[arg(help_heading = "Job commands", long, value_name = "USER")]
    commands_user: Option<String>,
    /// Additional users that a job or token can select [default: none]
    #[arg(help_heading = "Job commands", long, value_name = "USER,...", value_delimiter = ',')]
    commands_users: Option<Vec<String>>,
    /// Kinds of ops that the pool runs on this node [default: exec,sleep]
    #[arg(help_heading = "Job commands", long, value_name = "KIND,...", value_delimiter = ',')]
    commands_kinds: Option<Vec<String>>,
    /// Allow commands to run as the node's user even if the cluster requires tokens [default: false]
    #[arg(help_heading = "Job commands", long, value_name = "true|false")]
    commands_same_user: Option<bool>,
}

/// Flags that override `[output]` in the file.
#[derive(Debug, clap::Args)]
struct OutputArgs {
    /// Maximum stored output per stream of a command, in MiB [default: 64]
    #[arg(help_heading = "Job output", long, value_name = "MB")]
    output_stream_mb: Option<u64>,
    /// Maximum total output stored on this node, in MiB [default: 10% of the disk]
    #[arg(help_heading = "Job output", long, value_name = "MB")]
    output_node_mb: Option<u64>,
}

/// Flags that override `[raft]` in the file.
#[derive(Debug, clap::Args)]
struct TimerArgs {
    /// Preset for the timers: lan, wan or test [default: lan]
    #[arg(help_heading = "Raft timers", long, value_name = "NAME")]
    profile: Option<String>,
    /// Interval between the leader's heartbeats [default: from the profile, 100 for lan]
    #[arg(help_heading = "Raft timers", long, value_name = "MS")]
    heartbeat_ms: Option<u64>,
    /// Minimum time without a leader before a node starts an election [default: from the profile, 200 for lan]
    #[arg(help_heading = "Raft timers", long, value_name = "MS")]
    election_min_ms: Option<u64>,
    /// Maximum time without a leader before a node starts an election. A leader also steps down after this time without
    /// a majority [default: from the profile, 320 for lan]
    #[arg(help_heading = "Raft timers", long, value_name = "MS")]
    election_max_ms: Option<u64>,
    /// Start an election immediately when the leader's process exits [default: true]
    #[arg(help_heading = "Raft timers", long, value_name = "true|false")]
    crash_hint: Option<bool>,
}

/// Flags that override `[pool]` in the file, which counts for new clusters only.
#[derive(Debug, clap::Args)]
#[allow(clippy::struct_field_names, reason = "each is the name of a flag")]
struct PoolArgs {
    /// Number of commands that the leader runs concurrently. Use `raftq pool resize` for an existing cluster [default:
    /// 0]
    #[arg(help_heading = "Initial pool of a new cluster", long, value_name = "N")]
    pool_size: Option<u32>,
    /// Queues that the pool claims jobs from [default: default]
    #[arg(help_heading = "Initial pool of a new cluster", long, value_name = "QUEUE,...", value_delimiter = ',')]
    pool_queues: Option<Vec<String>>,
    /// Whether the pool claims jobs [default: true if the size is above 0]
    #[arg(help_heading = "Initial pool of a new cluster", long, value_name = "true|false")]
    pool_active: Option<bool>,
    /// Time that a new leader waits for the previous leader's pool to stop its commands [default: from the profile,
    /// 2000 for lan]
    #[arg(help_heading = "Initial pool of a new cluster", long, value_name = "MS")]
    pool_timeout_ms: Option<u64>,
    /// GPUs that the pool assigns to jobs: device IDs such as 0,1, or `auto` [default: none]
    #[arg(help_heading = "Pool on this machine", long, value_name = "IDS|auto")]
    pool_gpus: Option<String>,
    /// Named resources of this machine. A name without an amount is a label [default: none]
    #[arg(help_heading = "Pool on this machine", long, value_name = "NAME[=AMOUNT],...", value_delimiter = ',')]
    pool_resources: Option<Vec<String>>,
    /// Additional variables that commands inherit from the node [default: none]
    #[arg(help_heading = "Pool on this machine", long, value_name = "NAME,...", value_delimiter = ',')]
    pool_pass_env: Option<Vec<String>>,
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
        Self { stream_mb: args.output_stream_mb, node_mb: args.output_node_mb }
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
            gpus: args.pool_gpus.map(config::RawGpus::Text),
            resources: args.pool_resources,
            pass_env: args.pool_pass_env,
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
            memory_mb: self.memory_mb,
            shell: self.shell,
            names: self.names,
            pool: self.pool.into(),
            raft: self.timers.into(),
            tls: self.tls.into(),
            commands: self.commands.into(),
            output: self.output.into(),
            log: config::RawLogging { level: self.log_level, format: self.log_format },
            insecure: self.insecure.then_some(true),
            local_users: self.local_users,
            feature_level_max: self.feature_level_max,
            leave_out_of: self.leave_out_of,
            init_if_new: self.init_if_new.then_some(true),
            test_clock: self.test_clock.then_some(true),
            start_paused: self.paused.then_some(true),
            member: None,
        }
    }
}

/// Variables and prefixes (`TOKEN` covers `TOKEN_FILE`) that belong to clients, commands, tests and packages. They can
/// legitimately be set in a node's environment.
const NON_NODE_VARIABLES: [&str; 36] = [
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
    "CORES",
    "CRASH",
    "CREDENTIALS",
    "CUT",
    "DATA",
    "DEMO",
    "DRILL",
    "FAILED",
    "FAILURE",
    "HUMAN",
    "INDEX",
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
    "STRICT",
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
        let suggestion = near(&name.to_lowercase(), &known).map(|near| near.replace('`', "").to_uppercase());
        let suggestion = suggestion.map_or_default(|suggestion| format!("; did you mean RAFTQ_{suggestion}?"));
        format!("unknown variable RAFTQ_{name} has no effect{suggestion}")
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

    let load_config = move || {
        let mut config = match &path {
            Some(path) => Config::load(path, overrides.clone())?,
            None => Config::local(overrides.clone())?,
        };
        config.without_effect.extend(unknown.iter().cloned());
        Ok::<_, ConfigError>(config)
    };

    let config = load_config().map_err(|error| CliError::usage(error.to_string()))?;
    node::serve(config, Box::new(load_config)).map_err(CliError::Server)?;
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
        let overrides = TestCli::try_parse_from(line.split_whitespace()).unwrap().node.overrides();
        let queues = Some(vec!["a".to_owned(), "b".to_owned()]);
        assert_eq!(overrides.pool, RawPool { active: Some(false), size: Some(3), queues, ..RawPool::default() });
        assert_eq!(overrides.raft.election_max_ms, Some(900));
        assert_eq!(overrides.raft.crash_hint, Some(false));
        assert_eq!(overrides.names, Some(vec!["q.example".to_owned()]));
    }

    #[test]
    fn unknown_variable_warns_with_suggestion() {
        let warning = |name: &str| unknown_variables(std::iter::once(name.to_owned())).pop();
        for name in ["RAFTQ_POOL_SIZE", "RAFTQ_TOKEN_FILE", "RAFTQ_CA", "RAFTQ_TEST_WALL_OFFSET_MS", "PATH", "RAFTQ"] {
            assert_eq!(warning(name), None);
        }
        for (name, suggestion) in [
            ("RAFTQ_POOLSIZE", "did you mean RAFTQ_POOL_SIZE?"),
            ("RAFTQ_TLSDIR", "did you mean RAFTQ_TLS_DIR?"),
            ("RAFTQ_WEATHER", "has no effect"),
        ] {
            assert!(warning(name).is_some_and(|warning| warning.ends_with(suggestion)), "{:?}", warning(name));
        }
    }
}
