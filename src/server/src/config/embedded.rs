//! The configuration of a single-node cluster that is embedded in another program.

use std::{net::SocketAddr, path::PathBuf};

use raftq_common::net::local_users::LocalUsers;
use raftq_output::OutputLimits;
use raftq_raft::Timers;

use super::{
    Address, Addresses, CommandSettings, Config, InitialPoolSettings, LogConfig, LogFormat, Member,
    PoolMachineSettings, Shell,
};

/// Short timeouts suffice, because an election does not wait for other voters.
const TIMERS: Timers = Timers { heartbeat_ms: 50, election_min_ms: 100, election_max_ms: 150 };

impl Config {
    /// Configures a node that does not run commands and is reachable only from this machine.
    pub fn embedded(data_dir: PathBuf, api: SocketAddr, peer: SocketAddr, log_level: &str) -> Self {
        let addresses = Addresses { api: Address(api.to_string()), peer: Address(peer.to_string()) };
        Self {
            id: 1,
            scratch_dir: data_dir.join("scratch"),
            data_dir,
            listen: addresses.clone(),
            advertise: addresses.clone(),
            names: [api.ip().to_string()].into(),
            members: vec![Member { id: 1, addresses }],
            tls: None,
            insecure: false,
            // The companion program is open to local users anyway.
            local_users: Some(LocalUsers::Everyone),
            feature_level_max: None,
            leave_out_of: None,
            init_if_new: true,
            is_alone: true,
            test_clock: false,
            start_paused: false,
            pool: InitialPoolSettings { active: false, size: 0, queues: vec!["default".to_owned()], timeout_ms: 2_000 },
            pool_machine: PoolMachineSettings::default(),
            timing: TIMERS,
            crash_hint: true,
            commands: CommandSettings { user: None, users: Vec::new(), kinds: Vec::new(), same_user: false },
            output: OutputLimits::default(),
            memory: None,
            shell: Shell::Auto,
            log: LogConfig { level: log_level.to_owned(), format: LogFormat::Text },
            without_effect: Vec::new(),
            greets: false,
        }
    }
}
