//! Chooses the addresses that a node advertises and listens on.
//!
//! The address that reaches a machine need not be on one of its interfaces, and the machine's own name often resolves
//! to a loopback address. A node therefore listens on all interfaces, unless a flag names one.

use std::net::{IpAddr, Ipv6Addr, UdpSocket};

use nix::sys::socket::{AddressFamily, SockFlag, SockType, getsockopt, socket, sockopt};
use raftq_server::config::Address;

use crate::error::CliError;

const API_PORT: u16 = 7401;
const PEER_PORT: u16 = 7501;

#[derive(Clone, Debug)]
pub struct NodeAddresses {
    pub api: PortAddresses,
    pub peer: PortAddresses,
    /// The value of `--host` if clients are directed to another host. The certificate must cover both.
    pub alias: Option<String>,
}

#[derive(Clone, Debug)]
pub struct PortAddresses {
    pub advertised: Address,
    /// `None` unless the flags require a particular interface.
    pub listen: Option<Address>,
}

impl NodeAddresses {
    pub fn new(host: &str, api: Option<&str>, peer: Option<&str>) -> Result<Self, CliError> {
        let host = if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.to_owned() };
        let api = PortAddresses::new(&host, api, API_PORT)?;
        let peer = PortAddresses::new(&host, peer, PEER_PORT)?;

        let named = parse(&format!("{host}:{API_PORT}"))?;
        let is_alias = api.advertised.host() != host && !named.is_loopback() && !is_wildcard(&named);
        Ok(Self { api, peer, alias: is_alias.then_some(host) })
    }
}

impl PortAddresses {
    fn new(host: &str, flag: Option<&str>, default_port: u16) -> Result<Self, CliError> {
        let flag = flag.map(parse).transpose()?;
        let advertised = match &flag {
            Some(address) if !is_wildcard(address) => address.clone(),
            _ => parse(&format!("{host}:{}", flag.as_ref().map_or(default_port, Address::port)))?,
        };
        if advertised.port() == 0 || is_wildcard(&advertised) {
            return Err(CliError::usage(format!(
                "invalid address '{advertised}': other machines cannot connect to it"
            )));
        }

        let listen = flag.filter(|address| is_wildcard(address) || is_on_interface(address));
        let listen = listen.or_else(|| advertised.is_loopback().then(|| advertised.clone()));
        Ok(Self { advertised, listen })
    }

    /// The listen address for all interfaces, in both address families where one socket can serve them.
    pub fn all_interfaces(&self) -> String {
        let needs_ipv6 = ip_of(&self.advertised).is_some_and(|ip| ip.is_ipv6());
        let host = if needs_ipv6 || has_dual_stack() { "[::]" } else { "0.0.0.0" };
        format!("{host}:{}", self.advertised.port())
    }
}

fn parse(text: &str) -> Result<Address, CliError> {
    text.parse().map_err(|why: &str| CliError::usage(format!("invalid address '{text}': {why}")))
}

fn ip_of(address: &Address) -> Option<IpAddr> {
    address.host().trim_matches(['[', ']']).parse().ok()
}

fn is_wildcard(address: &Address) -> bool {
    ip_of(address).is_some_and(|ip| ip.is_unspecified())
}

fn is_on_interface(address: &Address) -> bool {
    ip_of(address).is_some_and(|ip| UdpSocket::bind((ip, 0)).is_ok())
}

fn has_dual_stack() -> bool {
    let probe = socket(AddressFamily::Inet6, SockType::Stream, SockFlag::SOCK_CLOEXEC, None);
    probe.is_ok_and(|probe| getsockopt(&probe, sockopt::Ipv6V6Only) == Ok(false))
}
