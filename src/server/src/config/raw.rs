//! The raw values from the file, the environment variables and the flags. Parsing rejects unknown keys. The values are
//! validated later.

use std::{
    cell::RefCell,
    path::{Path, PathBuf},
};

use raftq_common::encoding;
use raftq_output::OutputLimits;
use serde::Deserialize;

use super::{ConfigError, commands::RawCommands, macros::settings, tls::RawTls};

settings! {
    /// The settings from one source: the file, a drop-in, the environment variables or the flags.
    pub struct Overrides {
        /// Node ID. Never reuse an ID with an empty disk.
        ///
        /// Type: integer ≥ 1. Required.
        id: u64 = "RAFTQ_NODE_ID",
        /// Data directory. Only the node's user can read it.
        ///
        /// Type: path. Required.
        data_dir: PathBuf = "RAFTQ_DATA_DIR",
        /// Listen address for clients.
        ///
        /// Type: `host:port`. Default: from this node's `[[member]]`.
        api: String = "RAFTQ_API",
        /// Listen address for other nodes.
        ///
        /// Type: `host:port`. Default: from this node's `[[member]]`.
        peer: String = "RAFTQ_PEER",
        /// [Address](#listen-and-advertised-addresses) that clients connect to, if different from `api`.
        ///
        /// Type: `host:port`. Default: `api`.
        advertise_api: String = "RAFTQ_ADVERTISE_API",
        /// Address that other nodes connect to, if different from `peer`.
        ///
        /// Type: `host:port`. Default: `peer`.
        advertise_peer: String = "RAFTQ_ADVERTISE_PEER",
        /// Additional hostnames that clients can use. IP addresses, `localhost` and the hostnames in the members' `api`
        /// addresses are always allowed.
        ///
        /// Type: list of strings. Default: none.
        names: Vec<String> = "RAFTQ_NAMES",
        /// Directory for the temporary files of running commands. Each node creates a subdirectory, so nodes can share
        /// this path.
        ///
        /// Type: path. Default: `scratch` in `data_dir`.
        scratch_dir: PathBuf = "RAFTQ_SCRATCH_DIR",
        /// [Memory](../operations/performance.md#memory) that the node can use. Its caches and its budget for requests
        /// follow from this.
        ///
        /// Type: MiB ≥ 256. Default: the limit of the node's cgroup, or the machine's memory.
        memory_mb: u64 = "RAFTQ_MEMORY_MB",
        /// Shell for `shell` commands. `auto` selects bash with `pipefail`, or `sh` if bash is not installed.
        ///
        /// Type: `auto` or a path. Default: `auto`.
        shell: String = "RAFTQ_SHELL",
        /// Allows an [open cluster](../operations/deployment.md#three-machines-from-scratch), which other machines can
        /// reach without TLS. Required to initialize an open cluster, or to open a cluster that started with TLS or on
        /// loopback addresses.
        ///
        /// Type: boolean. Default: false.
        insecure: bool = "RAFTQ_INSECURE",
        /// [Users of this machine](../operations/security.md#local-users) that the node admits while tokens are not
        /// required, in addition to its own user and root.
        ///
        /// Type: `owner`, `group:NAME`, `everyone`. Default: `owner`, or `everyone` with `insecure`.
        local_users: String = "RAFTQ_LOCAL_USERS",
        /// Highest feature level that this node allows the cluster to use. See [upgrades](../operations/upgrades.md).
        ///
        /// Type: integer ≥ 15. Default: none.
        feature_level_max: u32 = "RAFTQ_FEATURE_LEVEL_MAX",
        /// Index of a log entry that [causes a panic](../operations/runbooks.md#a-request-that-raftq-fails-on). The
        /// node skips the part of the entry that fails.
        ///
        /// Type: integer ≥ 1. Default: none.
        leave_out_of: u64 = "RAFTQ_LEAVE_OUT_OF",
        /// Bootstrapping is an explicit action at startup, so a file cannot set this.
        #[serde(skip)]
        init_if_new: bool = "RAFTQ_INIT_IF_NEW",
        /// A file cannot set this either, so that it cannot reach a production node through a copied file.
        #[serde(skip)]
        test_clock: bool = "RAFTQ_TEST_CLOCK",
        /// This is also an explicit action at startup.
        #[serde(skip)]
        start_paused: bool = "RAFTQ_PAUSED",
        /// The initial members. Only the main file can set them.
        member: Vec<RawMember>,
    }
    sections {
        pool: RawPool,
        raft: RawRaft,
        log: RawLogging,
        tls: RawTls,
        commands: RawCommands,
        output: RawOutput,
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawMember {
    /// ID of an initial member. Add one `[[member]]` table per initial member, including this node, and use the same
    /// list on every node.
    ///
    /// Type: integer ≥ 1. Required.
    pub id: u64,
    /// The member's client address.
    ///
    /// Type: `host:port`. Required.
    pub api: String,
    /// The member's peer address.
    ///
    /// Type: `host:port`. Required.
    pub peer: String,
}

settings! {
    /// The initial settings of the pool.
    pub struct RawPool {
        /// Whether the pool claims jobs.
        ///
        /// Type: boolean. Default: true if `size` is above 0.
        active: bool = "RAFTQ_POOL_ACTIVE",
        /// Number of commands that the leader runs concurrently. **With the default of 0, the built-in pool does not
        /// run any jobs.**
        ///
        /// Type: integer ≤ 10,000. Default: 0.
        size: u32 = "RAFTQ_POOL_SIZE",
        /// Queues that the pool claims jobs from.
        ///
        /// Type: list of strings. Default: `["default"]`.
        queues: Vec<String> = "RAFTQ_POOL_QUEUES",
        /// Time that a new leader waits before rerunning the jobs from the previous leader's pool. Also controls how
        /// long commands [survive an outage](#outages-and-the-pool).
        ///
        /// Type: ms. Default: from the profile.
        timeout_ms: u64 = "RAFTQ_POOL_TIMEOUT_MS",
        /// GPUs that this node's pool assigns to jobs. This setting is not replicated.
        ///
        /// Type: `"auto"` or list of device IDs. Default: none.
        gpus: super::RawGpus = "RAFTQ_POOL_GPUS",
        /// Named resources of this node's machine. A name without an amount is a label. This setting is not replicated.
        ///
        /// Type: list of `NAME[=AMOUNT]`. Default: none.
        resources: Vec<String> = "RAFTQ_POOL_RESOURCES",
        /// Additional variables that commands inherit from this node. This setting is not replicated.
        ///
        /// Type: list of strings. Default: none.
        pass_env: Vec<String> = "RAFTQ_POOL_PASS_ENV",
    }
}

settings! {
    /// The retention limits for command output.
    pub struct RawOutput {
        /// Maximum [stored output](output-storage.md) per stream of a command. With 0, raftq stores only the part that
        /// fits in the job record.
        ///
        /// Type: MiB. Default: 64.
        stream_mb: u64 = "RAFTQ_OUTPUT_STREAM_MB",
        /// Maximum total [output](output-storage.md) on this node.
        ///
        /// Type: MiB. Default: 10% of the disk.
        node_mb: u64 = "RAFTQ_OUTPUT_NODE_MB",
    }
}

settings! {
    pub struct RawRaft {
        /// Preset for the [heartbeat and election timeouts](#timers).
        ///
        /// Type: `lan`, `wan`, `test`. Default: `lan`.
        profile: String = "RAFTQ_PROFILE",
        /// Interval between the leader's heartbeats.
        ///
        /// Type: ms. Default: from the profile.
        heartbeat_ms: u64 = "RAFTQ_HEARTBEAT_MS",
        /// Minimum time without a leader before a node starts an election.
        ///
        /// Type: ms. Default: from the profile.
        election_min_ms: u64 = "RAFTQ_ELECTION_MIN_MS",
        /// Maximum time without a leader before a node starts an election. Also the time that a leader remains active
        /// after losing the majority.
        ///
        /// Type: ms. Default: from the profile.
        election_max_ms: u64 = "RAFTQ_ELECTION_MAX_MS",
        /// Whether nodes start an election immediately when they detect that the leader's process has exited. If false,
        /// they wait for the election timeout.
        ///
        /// Type: boolean. Default: true.
        crash_hint: bool = "RAFTQ_CRASH_HINT",
    }
}

settings! {
    pub struct RawLogging {
        /// [Log level](#logging) or filter.
        ///
        /// Type: filter. Default: `info`.
        level: String = "RAFTQ_LOG",
        /// Format of log lines.
        ///
        /// Type: `text`, `json`. Default: `text`.
        format: String = "RAFTQ_LOG_FORMAT",
    }
}

impl Overrides {
    /// Merges the file, if it exists, with its drop-ins. The result need not be a complete configuration.
    pub fn from_files(path: &Path) -> Result<Self, ConfigError> {
        let file = match raftq_common::small_file::read(path) {
            Ok(bytes) => Self::read(path, &bytes)?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Self::default(),
            Err(error) => {
                return Err(ConfigError::Unreadable { path: path.to_owned(), error: error.kind().to_string() });
            }
        };
        Ok(super::drop_ins::read(path)?.overrides.or(file))
    }

    /// Reads the file in any encoding that an editor may have used, if it can be recognized with certainty.
    pub(super) fn read(path: &Path, bytes: &[u8]) -> Result<Self, ConfigError> {
        let bytes = encoding::decode_with_bom(bytes);
        match std::str::from_utf8(&bytes) {
            Ok(text) => Self::parse(path, text),
            Err(error) => Err(ConfigError::Malformed {
                path: path.to_owned(),
                line: bytes.iter().take(error.valid_up_to()).filter(|byte| **byte == b'\n').count() + 1,
                message: encoding::utf8_error_message(&bytes).unwrap_or_else(|| error.to_string()),
            }),
        }
    }

    pub(super) fn parse(path: &Path, text: &str) -> Result<Self, ConfigError> {
        toml::from_str(text).map_err(|error| ConfigError::Malformed {
            path: path.to_owned(),
            line: error.span().map_or(1, |span| line_of(text, span.start)),
            message: error.message().replace('\n', " "),
        })
    }

    /// Reads the variables of this process. The caller gives flags precedence with [`Overrides::or`].
    pub fn from_environment() -> Result<Self, ConfigError> {
        // An empty variable is treated as unset, which Compose files rely on.
        Self::from_variables(&|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
    }

    /// The names of the variables that [`Self::from_environment`] reads, in lowercase and without `RAFTQ_`.
    pub fn variables() -> Vec<String> {
        let names = RefCell::new(Vec::new());
        let overrides = Self::from_variables(&|name| {
            names.borrow_mut().push(name.trim_start_matches("RAFTQ_").to_lowercase());
            None
        });
        debug_assert!(overrides.is_ok(), "nothing is set");
        names.into_inner()
    }
}

fn line_of(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
}

impl RawOutput {
    pub(super) fn limits(&self) -> OutputLimits {
        let defaults = OutputLimits::default();
        let bytes = |megabytes: u64| megabytes.saturating_mul(1 << 20);
        OutputLimits {
            stream_bytes: self.stream_mb.map_or(defaults.stream_bytes, bytes),
            all_bytes: self.node_mb.map(bytes),
        }
    }
}
