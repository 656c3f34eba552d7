//! The configuration of a node. `raw` holds the raw values, and [`Config`] holds the validated result.
//!
//! Each node has one TOML file (docs/reference/configuration.md). Drop-in files override that file ([`drop_ins`]),
//! `RAFTQ_*` variables override both, and flags take the highest precedence. Each source is parsed into [`Overrides`].
//! Parsing rejects unknown keys, and [`Config::load`] validates everything else before anything on disk changes. Every
//! error message is one sentence that suggests a fix ([`ConfigError`]).
//!
//! Relative paths are resolved against the current directory, as on a command line, and not against the file's
//! location. The same file therefore works in a checkout and in an installation.

mod commands;
mod drop_ins;
mod embedded;
mod error;
mod local;
mod macros;
mod pool_resources;
mod raw;
mod tls;

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    fmt,
    path::{Path, PathBuf},
    str::FromStr,
};

use raftq_common::{home, net::local_users::LocalUsers, tls::TlsSettings};
use raftq_output::OutputLimits;
use raftq_raft::{FeatureLevel, NodeMemory, Timers};
use raftq_types::limits::{POOL_SIZE_MAX, check_queue};
use tracing_subscriber::{EnvFilter, filter::LevelFilter};

pub use commands::{CommandSettings, RawCommands};
pub use error::ConfigError;
pub use pool_resources::{PoolMachineSettings, RawGpus};
pub use raw::{Overrides, RawLogging, RawOutput, RawPool, RawRaft};
pub use tls::RawTls;

/// The settings with which a node starts. Once the cluster has replicated members and settings, those take precedence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    pub id: u64,
    pub data_dir: PathBuf,
    /// The addresses on which the node listens: one for clients, one for other nodes.
    pub listen: Addresses,
    /// The addresses advertised to clients and peers. They differ from `listen` behind NAT, or if the node listens on
    /// every interface.
    pub advertise: Addresses,
    /// The host names that clients can use for this node, in addition to IP addresses and localhost. Requests for other
    /// names are rejected, because a web page might have triggered them. Includes the host names in the members' API
    /// addresses.
    pub names: BTreeSet<String>,
    /// The initial members in ascending ID order, including this node. If empty, the node waits to be added to a
    /// cluster.
    pub members: Vec<Member>,
    /// `None` if both ports use plaintext.
    pub tls: Option<TlsSettings>,
    /// Whether this node is allowed to bootstrap an unsecured cluster that other machines can reach, or to expose its
    /// existing cluster in that way.
    pub insecure: bool,
    /// The users of this machine that both ports admit. If `None`, [`Self::admitted_users`] has the default.
    pub local_users: Option<LocalUsers>,
    /// The newest feature level that this node lets its cluster use. It may change while the node runs.
    pub feature_level_max: Option<FeatureLevel>,
    /// The index of a log entry in which this node skips whatever causes a panic, regardless of the versions that the
    /// other members run.
    pub leave_out_of: Option<u64>,
    /// Bootstrap the cluster if this node has the lowest ID of the initial members and all of them are pristine.
    pub init_if_new: bool,
    /// Whether the node is an embedded single-node cluster that only this process uses.
    pub is_alone: bool,
    /// Whether the node is a new single-node cluster for an application's tests, which can skip time.
    pub test_clock: bool,
    /// Whether the node pauses all queues before it serves clients.
    pub start_paused: bool,
    pub pool: InitialPoolSettings,
    pub pool_machine: PoolMachineSettings,
    pub timing: Timers,
    /// Whether a voter starts an election as soon as it sees that the leader's process is gone, without waiting for its
    /// election timeout.
    pub crash_hint: bool,
    /// Where the node makes its directory for files of running commands.
    pub scratch_dir: PathBuf,
    /// `None` if the node can use all that its cgroup or its machine has.
    pub memory: Option<NodeMemory>,
    pub shell: Shell,
    pub commands: CommandSettings,
    /// The retention limits for command output.
    pub output: OutputLimits,
    pub log: LogConfig,
    /// A warning for each file or variable that looks like a setting but has no effect.
    pub without_effect: Vec<String>,
    /// Whether the node prints its state and the next steps, for a person who started it by hand.
    pub greets: bool,
}

/// A node's two addresses: for clients and for other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses {
    pub api: Address,
    pub peer: Address,
}

/// An initial member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: u64,
    pub addresses: Addresses,
}

/// The initial values of the replicated pool settings. They apply only if the cluster has no settings yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialPoolSettings {
    pub active: bool,
    pub size: u32,
    pub queues: Vec<String>,
    /// After a leader change, the leases of the old leader's pool expire this long after the new leader's first entry.
    pub timeout_ms: u64,
}

/// Which shell runs `shell` commands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Shell {
    /// bash with pipefail if bash is installed, otherwise sh.
    #[default]
    Auto,
    Path(PathBuf),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// A filter as tracing-subscriber reads it: `info`, or `info,raftq_raft=debug`.
    pub level: String,
    pub format: LogFormat,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    #[default]
    Text,
    Json,
}

/// `host:port`, where host is a name, an IPv4 address, or an IPv6 address in brackets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address(String);

/// Consistent sets of timeouts. `test` is for busy machines, where a node can be starved of CPU time for longer than a
/// short election timeout.
const PROFILES: [(&str, Timers, u64); 3] =
    [("lan", Timers::LAN, 2_000), ("wan", Timers::WAN, 5_000), ("test", Timers::TEST, 2_500)];

impl Config {
    /// Reads `path`, applies `overrides`, and checks the result.
    pub fn load(path: &Path, overrides: Overrides) -> Result<Self, ConfigError> {
        let path = &home::expand(path)?;
        let bytes = raftq_common::small_file::read(path)
            .map_err(|error| ConfigError::Unreadable { path: path.clone(), error: error.kind().to_string() })?;
        Self::from_text(path, &bytes, overrides)
    }

    /// Like [`Self::load`], if the file at `path` had this text.
    pub fn from_text(path: &Path, text: &[u8], overrides: Overrides) -> Result<Self, ConfigError> {
        let file = Overrides::read(path, text)?;
        let drop_ins = drop_ins::read(path)?;
        if overrides.feature_level_max.is_none() {
            let pin = drop_ins.overrides.feature_level_max.or(file.feature_level_max);
            let pin_file = drop_ins.pin_file.as_deref().unwrap_or(path);
            level_pin(pin, &format!("feature_level_max in {}", pin_file.display()))?;
        }

        let config = Self::from_overrides(overrides.or(drop_ins.overrides).or(file))?;
        Ok(Self { without_effect: drop_ins.warnings, ..config })
    }

    /// Returns the users of this machine that both ports admit. An insecure node is open to other machines, so it has
    /// nothing to protect from the users of its own.
    pub fn admitted_users(&self) -> LocalUsers {
        let default = if self.insecure { LocalUsers::Everyone } else { LocalUsers::Owner };
        self.local_users.clone().unwrap_or(default)
    }

    fn from_overrides(typed: Overrides) -> Result<Self, ConfigError> {
        let members = initial_members(typed.member.as_deref().unwrap_or_default())?;
        let id = required(typed.id, "id")?;
        check_id(id)?;
        let own = own_member(id, &members)?;

        let listen = Addresses {
            api: listen_address("api", typed.api, own.map(|own| &own.addresses.api))?,
            peer: listen_address("peer", typed.peer, own.map(|own| &own.addresses.peer))?,
        };
        check_distinct(&listen)?;
        let advertise = Addresses {
            api: advertised_address("api", typed.advertise_api, &listen.api, id, own)?,
            peer: advertised_address("peer", typed.advertise_peer, &listen.peer, id, own)?,
        };

        let test_clock = typed.test_clock.unwrap_or(false);
        if test_clock && members.len() != 1 {
            return Err(ConfigError::TestClockInCluster);
        }

        let raft = typed.raft;
        let (timing, pool_timeout_ms) = resolve_timing(&raft)?;
        let names = allowed_hosts(typed.names.unwrap_or_default(), &members, &advertise);
        let tls = typed.tls.settings(advertise.api.host())?;
        let data_dir = home::expand(&required(typed.data_dir, "data_dir")?)?;
        let scratch_dir = typed.scratch_dir.map(|path| home::expand(&path)).transpose()?;

        Ok(Self {
            id,
            listen,
            advertise,
            names,
            members,
            tls,
            insecure: typed.insecure.unwrap_or(false),
            local_users: typed.local_users.map(parse_local_users).transpose()?,
            feature_level_max: level_pin(typed.feature_level_max, "--feature-level-max or RAFTQ_FEATURE_LEVEL_MAX")?,
            leave_out_of: typed.leave_out_of,
            init_if_new: test_clock || typed.init_if_new.unwrap_or(false),
            is_alone: false,
            test_clock,
            start_paused: typed.start_paused.unwrap_or(false),
            pool_machine: typed.pool.machine_settings()?,
            pool: initial_pool_settings(typed.pool, &timing, pool_timeout_ms)?,
            timing,
            crash_hint: raft.crash_hint.unwrap_or(true),
            scratch_dir: scratch_dir.unwrap_or_else(|| data_dir.join("scratch")),
            data_dir,
            memory: typed.memory_mb.map(check_memory).transpose()?,
            shell: parse_shell(typed.shell)?,
            commands: typed.commands.settings()?,
            output: typed.output.limits(),
            log: parse_log_config(typed.log)?,
            without_effect: Vec::new(),
            greets: false,
        })
    }

    /// Returns an address of this node or an initial member that other machines can reach. Returns `None` if the entire
    /// cluster is on this machine.
    pub fn external_address(&self) -> Option<&Address> {
        let own = [&self.advertise.api, &self.advertise.peer, &self.listen.api, &self.listen.peer];
        let founders = self.members.iter().flat_map(|member| [&member.addresses.api, &member.addresses.peer]);
        own.into_iter().chain(founders).find(|address| !address.is_loopback())
    }
}

impl Address {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn host(&self) -> &str {
        self.split().0
    }

    pub fn port(&self) -> u16 {
        self.split().1
    }

    fn split(&self) -> (&str, u16) {
        let (host, port) = self.0.rsplit_once(':').expect("parsed with a colon");
        (host, port.parse().expect("parsed with a port"))
    }

    /// Whether the host is reachable only from this machine. Among host names, only localhost and its subdomains
    /// qualify, because other names can resolve differently later.
    pub fn is_loopback(&self) -> bool {
        let host = self.host().trim_start_matches('[').trim_end_matches(']');
        let is_name = |name: &str| name == "localhost" || name.ends_with(".localhost");
        host.parse()
            .map_or_else(|_| is_name(&host.to_ascii_lowercase()), |address: std::net::IpAddr| address.is_loopback())
    }

    /// Whether the host means all interfaces. A node can listen on it, but others can't connect to it.
    fn is_wildcard(&self) -> bool {
        matches!(self.host(), "0.0.0.0" | "[::]")
    }
}

impl FromStr for Address {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (host, port) = text.rsplit_once(':').ok_or("the port is missing")?;
        port.parse::<u16>().map_err(|_| "the port is not a number from 0 to 65535")?;
        if host.is_empty() {
            return Err("the host is missing");
        }
        if !is_host(host) {
            return Err("the host is not a name, an IPv4 address or an IPv6 address in brackets");
        }
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn is_host(host: &str) -> bool {
    if let Some(inner) = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        return inner.parse::<std::net::Ipv6Addr>().is_ok();
    }
    let named = host.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_'));
    let numeric = host.chars().all(|c| c.is_ascii_digit() || c == '.');
    named && (!numeric || host.parse::<std::net::Ipv4Addr>().is_ok())
}

fn required<T>(value: Option<T>, key: &'static str) -> Result<T, ConfigError> {
    value.ok_or(ConfigError::Missing { key })
}

fn check_memory(mb: u64) -> Result<NodeMemory, ConfigError> {
    if mb >= NodeMemory::MIN.0 { Ok(NodeMemory(mb)) } else { Err(ConfigError::TooLittleMemory { mb }) }
}

fn check_id(id: u64) -> Result<(), ConfigError> {
    if (1..raftq_types::ids::NUMBER_LIMIT).contains(&id) { Ok(()) } else { Err(ConfigError::BadId { id }) }
}

fn level_pin(level: Option<u32>, source_name: &str) -> Result<Option<FeatureLevel>, ConfigError> {
    match level {
        Some(level) if FeatureLevel(level) < FeatureLevel::OLDEST_SERVED => {
            Err(ConfigError::LevelPinTooLow { level, source_name: source_name.to_owned() })
        }
        level => Ok(level.map(FeatureLevel)),
    }
}

fn parse_address(key: &str, text: &str) -> Result<Address, ConfigError> {
    text.parse().map_err(|why| ConfigError::BadAddress { key: key.into(), text: text.into(), why })
}

/// Parses an address that others connect to.
fn parse_reachable_address(key: &str, text: &str) -> Result<Address, ConfigError> {
    let address = parse_address(key, text)?;
    if address.port() == 0 || address.is_wildcard() {
        return Err(ConfigError::Unreachable { key: key.into(), address });
    }
    Ok(address)
}

fn initial_members(typed: &[raw::RawMember]) -> Result<Vec<Member>, ConfigError> {
    let mut members = typed.iter().map(initial_member).collect::<Result<Vec<_>, _>>()?;
    members.sort_by_key(|member| member.id);
    let mut seen = BTreeSet::new();
    for member in &members {
        for address in [&member.addresses.api, &member.addresses.peer] {
            if !seen.insert(address) {
                return Err(ConfigError::SharedAddress { address: address.clone() });
            }
        }
    }
    match members.windows(2).find(|pair| pair[0].id == pair[1].id) {
        Some(pair) => Err(ConfigError::DuplicateId { id: pair[0].id }),
        None => Ok(members),
    }
}

fn initial_member(typed: &raw::RawMember) -> Result<Member, ConfigError> {
    check_id(typed.id)?;
    let addresses = Addresses {
        api: parse_reachable_address("member.api", &typed.api)?,
        peer: parse_reachable_address("member.peer", &typed.peer)?,
    };
    Ok(Member { id: typed.id, addresses })
}

/// Returns this node's entry among the initial members. Returns `None` only if the list is empty, in which case the
/// node waits to be added.
fn own_member(id: u64, members: &[Member]) -> Result<Option<&Member>, ConfigError> {
    let own = members.iter().find(|member| member.id == id);
    if own.is_none() && !members.is_empty() {
        return Err(ConfigError::NotAMember { id });
    }
    Ok(own)
}

fn listen_address(key: &'static str, typed: Option<String>, own: Option<&Address>) -> Result<Address, ConfigError> {
    match (typed, own) {
        (Some(text), _) => parse_address(key, &text),
        (None, Some(own)) => Ok(own.clone()),
        (None, None) => Err(ConfigError::Missing { key }),
    }
}

fn check_distinct(listen: &Addresses) -> Result<(), ConfigError> {
    let Addresses { api, peer } = listen;
    let hosts_overlap = api.host() == peer.host() || api.is_wildcard() || peer.is_wildcard();
    if api.port() != 0 && api.port() == peer.port() && hosts_overlap {
        return Err(ConfigError::SamePort { port: api.port() });
    }
    Ok(())
}

/// Returns the advertised address, which defaults to the listen address. If this node is an initial member, its entry
/// must have the same address.
fn advertised_address(
    listener: &'static str,
    typed: Option<String>,
    listen: &Address,
    id: u64,
    own: Option<&Member>,
) -> Result<Address, ConfigError> {
    let advertised = match &typed {
        Some(text) => parse_reachable_address(&format!("advertise_{listener}"), text)?,
        None if own.is_none() => parse_reachable_address(listener, listen.as_str())?,
        None => listen.clone(),
    };
    let listed = own.map(|own| if listener == "api" { &own.addresses.api } else { &own.addresses.peer });
    match listed {
        Some(listed) if *listed != advertised => {
            Err(ConfigError::MemberAddressMismatch { id, listener, listed: listed.clone(), advertised })
        }
        _ => Ok(advertised),
    }
}

fn allowed_hosts(typed: Vec<String>, members: &[Member], advertise: &Addresses) -> BTreeSet<String> {
    let known = members.iter().map(|member| &member.addresses.api).chain([&advertise.api]);
    typed.into_iter().chain(known.map(|address| address.host().to_owned())).collect()
}

/// Returns the Raft timeouts and the pool timeout of the profile. Individually configured timeouts override the
/// profile.
fn resolve_timing(typed: &raw::RawRaft) -> Result<(Timers, u64), ConfigError> {
    let name = typed.profile.clone().unwrap_or_else(|| "lan".to_owned());
    let Some((_, base, pool_timeout_ms)) = PROFILES.iter().find(|(known, ..)| *known == name) else {
        return Err(ConfigError::UnknownProfile { name });
    };
    let timing = Timers {
        heartbeat_ms: typed.heartbeat_ms.unwrap_or(base.heartbeat_ms),
        election_min_ms: typed.election_min_ms.unwrap_or(base.election_min_ms),
        election_max_ms: typed.election_max_ms.unwrap_or(base.election_max_ms),
    };
    check_timing(&timing)?;
    Ok((timing, *pool_timeout_ms))
}

fn check_timing(timing: &Timers) -> Result<(), ConfigError> {
    let Timers { heartbeat_ms, election_min_ms, election_max_ms } = *timing;
    let refuse = |message: String| Err(ConfigError::BadTiming { message });
    if heartbeat_ms < 10 || election_max_ms > 60_000 {
        return refuse("raft.heartbeat_ms must be at least 10 and raft.election_max_ms at most 60000".into());
    }
    if election_min_ms < heartbeat_ms.saturating_mul(2) {
        return refuse(format!(
            "raft.election_min_ms is {election_min_ms} and must be at least twice raft.heartbeat_ms ({heartbeat_ms})"
        ));
    }
    if election_max_ms <= election_min_ms {
        return refuse(format!(
            "raft.election_max_ms is {election_max_ms} and must be above raft.election_min_ms ({election_min_ms})"
        ));
    }
    Ok(())
}

fn initial_pool_settings(
    typed: raw::RawPool,
    timing: &Timers,
    timeout_ms: u64,
) -> Result<InitialPoolSettings, ConfigError> {
    let least_ms = timing.pool_timeout_min_ms();
    let timeout_ms = typed.timeout_ms.unwrap_or_else(|| timeout_ms.max(least_ms));
    if timeout_ms < least_ms {
        return Err(ConfigError::PoolTimeout { timeout_ms, least_ms });
    }

    let size = typed.size.unwrap_or(0);
    let active = typed.active.unwrap_or(size > 0);
    let queues = typed.queues.unwrap_or_else(|| vec![raftq_types::job::QUEUE_DEFAULT.to_owned()]);
    if queues.is_empty() {
        return Err(ConfigError::NoPoolQueues);
    }
    if let Some((queue, refusal)) =
        queues.iter().find_map(|queue| Some((queue, check_queue("pool.queues", queue).err()?)))
    {
        return Err(ConfigError::BadQueue { queue: queue.clone(), why: refusal.to_string() });
    }

    if size > POOL_SIZE_MAX {
        return Err(ConfigError::PoolSize { size, most: POOL_SIZE_MAX });
    }
    Ok(InitialPoolSettings { active, size, queues, timeout_ms })
}

fn parse_local_users(text: String) -> Result<LocalUsers, ConfigError> {
    text.parse().map_err(|()| ConfigError::BadLocalUsers { text })
}

fn parse_shell(typed: Option<String>) -> Result<Shell, ConfigError> {
    let Some(text) = typed.filter(|text| text != "auto") else { return Ok(Shell::Auto) };
    match home::expand(Path::new(&text))? {
        path if path.is_absolute() => Ok(Shell::Path(path)),
        _ => Err(ConfigError::BadShell { text }),
    }
}

/// Whether this filter directive is a bare word that is not a level. A word such as `loud` would be parsed as a module
/// name, which would disable logging for all other modules.
fn is_invalid_level(part: &str) -> bool {
    !part.contains('=') && part.trim().parse::<LevelFilter>().is_err()
}

fn parse_log_config(RawLogging { level, format }: RawLogging) -> Result<LogConfig, ConfigError> {
    let level = level.unwrap_or_else(|| "info".to_owned());
    if level.parse::<EnvFilter>().is_err() || level.split(',').any(is_invalid_level) {
        return Err(ConfigError::BadLogLevel { text: level });
    }
    let format = match format.as_deref() {
        None | Some("text") => LogFormat::Text,
        Some("json") => LogFormat::Json,
        Some(other) => return Err(ConfigError::BadLogFormat { text: other.to_owned() }),
    };
    Ok(LogConfig { level, format })
}
