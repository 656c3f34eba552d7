//! Configuration errors. Each message describes the problem and suggests a fix.

use std::path::PathBuf;

use super::Address;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read the configuration file {}: {error}; specify an existing file with --config", path.display())]
    Unreadable { path: PathBuf, error: String },
    #[error("{}, line {line}: {message}; correct the file", path.display())]
    Malformed { path: PathBuf, line: usize, message: String },
    #[error(transparent)]
    NoHome(#[from] raftq_common::home::ExpansionError),
    #[error("the configuration has no `{key}`; add it to the file, or pass it as a flag")]
    Missing { key: &'static str },
    #[error("invalid {name} '{text}': expected {wanted}; correct or unset the variable")]
    BadVariable { name: &'static str, text: String, wanted: &'static str },
    #[error("invalid node ID '{id}': the ID is out of range; use a number from 1 to 9007199254740991")]
    BadId { id: u64 },
    #[error("invalid `{key}` '{text}': {why}; use host:port, for example \"127.0.0.1:7401\"")]
    BadAddress { key: String, text: String, why: &'static str },
    #[error(
        "invalid `{key}` '{address}': other machines cannot connect to this address; set a specific host and port (advertise_api, advertise_peer)"
    )]
    Unreachable { key: String, address: Address },
    #[error(
        "cannot pin the feature level at {level} ({source_name}): this version serves only level {oldest} and above; remove the pin or raise it to {oldest}, after which the cluster cannot return to a version before 0.16.0",
        oldest = raftq_raft::FeatureLevel::OLDEST_SERVED
    )]
    LevelPinTooLow { level: u32, source_name: String },
    #[error(
        "cannot read the drop-in file {}: {error}; make it readable by the node's user, or remove it",
        path.display()
    )]
    DropIn { path: PathBuf, error: String },
    #[error("{} has [[member]] entries; move them to the main configuration file", path.display())]
    DropInMembers { path: PathBuf },
    #[error("two [[member]] entries have id {id}; give every node a unique ID")]
    DuplicateId { id: u64 },
    #[error(
        "the address {address} appears twice in the [[member]] entries; give every node unique api and peer addresses"
    )]
    SharedAddress { address: Address },
    #[error(
        "no [[member]] entry has this node's id {id}; add an entry if the node is an initial member, or remove all [[member]] entries to add the node later with `raftq cluster add`"
    )]
    NotAMember { id: u64 },
    #[error(
        "[[member]] {id} has {listener} = \"{listed}\", but this node advertises \"{advertised}\"; make them \
         equal, or set advertise_{listener}"
    )]
    MemberAddressMismatch { id: u64, listener: &'static str, listed: Address, advertised: Address },
    #[error("`api` and `peer` both use port {port}; give each listener a separate port")]
    SamePort { port: u16 },
    #[error(
        "cannot use a test clock: this node is not the only initial member of its cluster; start it without --id and \
         --config, or without --test-clock"
    )]
    TestClockInCluster,
    #[error("invalid raft.profile '{name}'; use lan, wan or test")]
    UnknownProfile { name: String },
    #[error("{message}; change them, or use only raft.profile")]
    BadTiming { message: String },
    #[error(
        "invalid pool.timeout_ms '{timeout_ms}': with these Raft timeouts, the previous leader's commands can run for {least_ms} ms; set at least {least_ms}"
    )]
    PoolTimeout { timeout_ms: u64, least_ms: u64 },
    #[error("pool.queues is empty; list at least one queue, or set pool.size to 0 to disable the pool")]
    NoPoolQueues,
    #[error("{why}; rename the queue \"{queue}\"")]
    BadQueue { queue: String, why: String },
    #[error("invalid pool.size '{size}'; set it to at most {most}")]
    PoolSize { size: u32, most: u32 },
    #[error("{message}; correct the [pool] settings")]
    PoolResources { message: String },
    #[error("invalid memory_mb '{mb}'; set it to at least {} (the unit is MiB)", raftq_raft::NodeMemory::MIN.0)]
    TooLittleMemory { mb: u64 },
    #[error("invalid `shell` '{text}'; set it to auto or to the absolute path of a shell")]
    BadShell { text: String },
    #[error(
        "invalid log level '{text}'; use error, warn, info, debug, trace or off, with optional overrides such as info,MODULE=debug"
    )]
    BadLogLevel { text: String },
    #[error("invalid TLS mode '{text}'; use off, optional or require")]
    TlsMode { text: String },
    #[error(
        "[tls] has no {file} for the {port} port; set `dir` to a directory from `raftq certs node`, or set {port} = {{ {file} = ... }}"
    )]
    TlsFile { port: &'static str, file: &'static str },
    #[error(
        "invalid node name pattern '{text}'; set tls.peer.name to a host name that contains {{id}}, such as n{{id}}.raftq.example"
    )]
    TlsName { text: String },
    #[error("invalid kind '{kind}' in commands.kinds; use exec or sleep")]
    CommandKind { kind: String },
    #[error("[commands] sets both user and same_user; remove one of them")]
    SameUser,
    #[error("commands.users requires commands.user; set commands.user to the default user for commands")]
    NoDefaultUser,
    #[error("invalid log format '{text}'; use text or json")]
    BadLogFormat { text: String },
    #[error("invalid local_users '{text}': expected owner, group:NAME or everyone")]
    BadLocalUsers { text: String },
}
