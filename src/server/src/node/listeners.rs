//! Binds the sockets of the two ports before anything else starts.
//!
//! A host name can resolve to several addresses, and clients can use any of them, so the node listens on all of them.
//! On many machines the local host name resolves to 127.0.1.1. The node logs a warning in that case, because other
//! machines cannot reach it.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs},
};

use nix::sys::socket::{Backlog, listen};
use raftq_common::net::Listener;

use super::error::ServerError;
use crate::config::{Address, Addresses};

/// The length of the accept queue. With the standard library's 128, connections are dropped when a thousand clients
/// switch to a new leader.
const BACKLOG: i32 = 4096;

/// The sockets of each port.
pub struct Listeners {
    pub api: Vec<TcpListener>,
    pub peer: Vec<TcpListener>,
}

impl Listeners {
    pub fn open(address: &Addresses) -> Result<Self, ServerError> {
        Ok(Self { api: bind("api", &address.api)?, peer: bind("peer", &address.peer)? })
    }
}

/// Registers the sockets of a port with the runtime.
pub fn into_async(sockets: Vec<TcpListener>, places: usize) -> io::Result<Listener> {
    let sockets = sockets.into_iter().map(tokio::net::TcpListener::from_std).collect::<io::Result<_>>()?;
    Ok(Listener::new(sockets, places))
}

fn bind(listener_name: &'static str, address: &Address) -> Result<Vec<TcpListener>, ServerError> {
    let bind_error = |source| ServerError::Bind { listener: listener_name, address: address.clone(), source };
    let found = resolve_addresses(address).map_err(bind_error)?;

    let mut sockets = Vec::new();
    let mut last_error = None;
    for candidate in &found {
        match TcpListener::bind(candidate).and_then(|socket| prepare(&socket).map(|()| socket)) {
            Ok(socket) => sockets.push(socket),
            // A name can resolve to an IPv6 address even on a machine without IPv6.
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => last_error = Some(error),
            Err(error) => return Err(bind_error(error)),
        }
    }

    if sockets.is_empty() {
        return Err(bind_error(last_error.unwrap_or_else(|| {
            io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve to an address")
        })));
    }

    if !address.is_loopback() && found.iter().all(|candidate| candidate.ip().is_loopback()) {
        tracing::warn!(
            "the {listener_name} address {address} resolves to {} on this machine, so no other machine can reach \
             this node: correct the line with {} in /etc/hosts, or set {listener_name} = \"0.0.0.0:{}\" and \
             advertise_{listener_name} = \"{address}\"",
            found[0].ip(),
            address.host(),
            address.port()
        );
    }
    Ok(sockets)
}

/// Returns all addresses of a host. Local programs can use either loopback address for localhost, regardless of
/// /etc/hosts.
fn resolve_addresses(address: &Address) -> io::Result<Vec<SocketAddr>> {
    if let Ok(number) = address.as_str().parse() {
        return Ok(vec![number]);
    }
    let port = address.port();
    let mut found: Vec<SocketAddr> = address.as_str().to_socket_addrs()?.collect();
    if address.is_loopback() {
        found.extend([(Ipv4Addr::LOCALHOST, port).into(), SocketAddr::from((Ipv6Addr::LOCALHOST, port))]);
    }
    found.sort_unstable();
    found.dedup();
    // With port 0, each socket would get a different port.
    found.truncate(if port == 0 { 1 } else { found.len() });
    Ok(found)
}

/// Makes the socket non-blocking, as the runtime requires, and lets many connections wait to be accepted.
fn prepare(socket: &TcpListener) -> io::Result<()> {
    listen(socket, Backlog::new(BACKLOG)?)?;
    socket.set_nonblocking(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_with_port_in_use_reports_port_and_hint() {
        let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = taken.local_addr().unwrap().to_string();
        let listen = Addresses { api: "127.0.0.1:0".parse().unwrap(), peer: address.parse().unwrap() };
        let error = Listeners::open(&listen).err().unwrap();
        assert_eq!(
            error.to_string(),
            format!(
                "the peer address {address} is in use by another process; stop that process (is this node already running?), \
                 or set another address with --peer"
            )
        );
        assert_eq!(error.exit_code(), 2);
    }

    /// 192.0.2.1 is reserved for documentation, so no machine has this address.
    #[test]
    fn unavailable_address_exits_with_retryable_code() {
        let address = |text: &str| text.parse().unwrap();
        let listen = Addresses { api: address("192.0.2.1:7401"), peer: address("127.0.0.1:0") };
        let error = Listeners::open(&listen).err().unwrap();
        assert!(error.to_string().contains("does not belong to this machine"), "{error}");
        assert_eq!(error.exit_code(), 1);
    }

    #[test]
    fn localhost_binds_both_addresses() {
        let free = TcpListener::bind("127.0.0.1:0").expect("a free port").local_addr().unwrap().port();

        let found = resolve_addresses(&format!("localhost:{free}").parse().unwrap()).unwrap();
        assert!(found.contains(&(Ipv4Addr::LOCALHOST, free).into()), "{found:?}");
        assert!(found.contains(&(Ipv6Addr::LOCALHOST, free).into()), "{found:?}");

        let listen =
            Addresses { api: format!("localhost:{free}").parse().unwrap(), peer: "127.0.0.1:0".parse().unwrap() };
        let listeners = Listeners::open(&listen).unwrap();
        std::net::TcpStream::connect(("127.0.0.1", free)).unwrap();
        assert_ne!(listeners.api.len(), 0);
        assert_eq!(listeners.peer.len(), 1);
    }
}
