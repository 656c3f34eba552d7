//! The raw values from the file, the environment variables and the flags. Parsing rejects unknown keys. The values are
//! validated later.

use std::{
    cell::RefCell,
    path::{Path, PathBuf},
    time::Duration,
};

use raftq_common::{encoding, output_store::OutputLimits};
use serde::Deserialize;

use super::{ConfigError, commands::RawCommands, macros::settings, tls::RawTls};

settings! {
    /// The settings from one source: the file, a drop-in, the environment variables or the flags.
    pub struct Overrides {
        id: u64 = "RAFTQ_NODE_ID",
        data_dir: PathBuf = "RAFTQ_DATA_DIR",
        api: String = "RAFTQ_API",
        peer: String = "RAFTQ_PEER",
        advertise_api: String = "RAFTQ_ADVERTISE_API",
        advertise_peer: String = "RAFTQ_ADVERTISE_PEER",
        /// Host names that clients may use, in addition to those in the addresses.
        names: Vec<String> = "RAFTQ_NAMES",
        scratch_dir: PathBuf = "RAFTQ_SCRATCH_DIR",
        shell: String = "RAFTQ_SHELL",
        insecure: bool = "RAFTQ_INSECURE",
        feature_level_max: u32 = "RAFTQ_FEATURE_LEVEL_MAX",
        leave_out_of: u64 = "RAFTQ_LEAVE_OUT_OF",
        /// Bootstrapping is an explicit action at startup, so a file cannot set this.
        #[serde(skip)]
        init_if_new: bool = "RAFTQ_INIT_IF_NEW",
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
    pub id: u64,
    pub api: String,
    pub peer: String,
}

settings! {
    /// The initial settings of the pool.
    pub struct RawPool {
        active: bool = "RAFTQ_POOL_ACTIVE",
        size: u32 = "RAFTQ_POOL_SIZE",
        queues: Vec<String> = "RAFTQ_POOL_QUEUES",
        timeout_ms: u64 = "RAFTQ_POOL_TIMEOUT_MS",
        gpus: super::RawGpus = "RAFTQ_POOL_GPUS",
        resources: Vec<String> = "RAFTQ_POOL_RESOURCES",
        pass_env: Vec<String> = "RAFTQ_POOL_PASS_ENV",
    }
}

settings! {
    /// The retention limits for command output.
    pub struct RawOutput {
        stream_mb: u64 = "RAFTQ_OUTPUT_STREAM_MB",
        node_mb: u64 = "RAFTQ_OUTPUT_NODE_MB",
        days: u32 = "RAFTQ_OUTPUT_DAYS",
    }
}

settings! {
    pub struct RawRaft {
        profile: String = "RAFTQ_PROFILE",
        heartbeat_ms: u64 = "RAFTQ_HEARTBEAT_MS",
        election_min_ms: u64 = "RAFTQ_ELECTION_MIN_MS",
        election_max_ms: u64 = "RAFTQ_ELECTION_MAX_MS",
        crash_hint: bool = "RAFTQ_CRASH_HINT",
    }
}

settings! {
    pub struct RawLogging {
        level: String = "RAFTQ_LOG",
        format: String = "RAFTQ_LOG_FORMAT",
    }
}

impl Overrides {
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
        let asked = Self::from_variables(&|name| {
            names.borrow_mut().push(name.trim_start_matches("RAFTQ_").to_lowercase());
            None
        });
        debug_assert!(asked.is_ok(), "nothing is set");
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
            age: self.days.map_or(defaults.age, |days| Duration::from_secs(u64::from(days) * 24 * 3600)),
        }
    }
}
