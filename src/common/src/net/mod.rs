//! Opens connections to nodes at `host:port`, and accepts connections ([`Listener`]).
//!
//! A plain TCP connect relies on a healthy machine and a healthy name server. This module differs in three ways:
//! - It rejects self-connections. If a node is down and its port is in the ephemeral range, an outgoing connection to
//!   the node can be assigned that same port, which would prevent the node from listening on it.
//! - It does not wait long for an unresponsive name server (`dns`).
//! - If a host has several addresses, each address gets a share of the timeout, and addresses at which a request has
//!   failed come last.

mod authority;
pub mod connection;
mod dns;
mod listener;
#[cfg(feature = "node")]
pub mod local_users;
#[cfg(feature = "node")]
mod socket_owner;
mod unix;

use std::{io, net::SocketAddr, time::Duration};

use tokio::{
    net::TcpStream,
    time::{Instant, timeout},
};

pub use self::{
    authority::{Authority, socket_path},
    connection::NodeConnection,
    dns::{address_count, demote_address, resolve_in_background},
    listener::{ConnectionPermit, Listener},
    unix::connect_to_socket,
};

/// The timeout for connecting. An attempt succeeds or fails in about a millisecond on a local network, and in tens of
/// milliseconds within a continent.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Connects to `host:port` within [`CONNECT_TIMEOUT`].
///
/// # Errors
/// Returns [`io::ErrorKind::ConnectionRefused`] if no program listens on the port, and [`io::ErrorKind::TimedOut`] if
/// the host does not respond.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    let end = Instant::now() + CONNECT_TIMEOUT;
    let found = dns::resolve(address, end).await?;
    let mut outcome = Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address"));
    for (tried, one) in found.iter().enumerate() {
        let left = end.saturating_duration_since(Instant::now());
        let share = left / u32::try_from(found.len() - tried).unwrap_or(u32::MAX);
        outcome = connect_to(*one, share).await;
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

/// Connects to a resolved address.
pub async fn connect_to(address: SocketAddr, time_limit: Duration) -> io::Result<TcpStream> {
    match timeout(time_limit, TcpStream::connect(address)).await {
        Ok(connected) => connected.and_then(reject_self_connection),
        Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, format!("no response within {time_limit:.1?}"))),
    }
}

/// TCP can connect a socket to itself, if the socket's own address is the one that it connects to.
fn reject_self_connection(stream: TcpStream) -> io::Result<TcpStream> {
    if stream.local_addr()? != stream.peer_addr()? {
        return Ok(stream);
    }
    // Without this the port would stay in use for a minute.
    stream.set_zero_linger()?;
    Err(io::ErrorKind::ConnectionRefused.into())
}

/// Returns the round-trip time to the host. The kernel measures it while connecting, so a busy machine does not distort
/// the result.
#[cfg(target_os = "linux")]
pub fn round_trip_time(stream: &TcpStream) -> io::Result<Duration> {
    use std::os::fd::AsRawFd;
    // SAFETY: all bytes zero is a valid value of this struct of numbers.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut bytes = libc::socklen_t::try_from(size_of::<libc::tcp_info>()).expect("a small struct");
    let into = std::ptr::from_mut(&mut info).cast();
    // SAFETY: the descriptor is open for as long as `stream` is borrowed, and the kernel writes at most `bytes` bytes
    // to `info`.
    let status =
        unsafe { libc::getsockopt(stream.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, into, &raw mut bytes) };
    if status == 0 { Ok(Duration::from_micros(info.tcpi_rtt.into())) } else { Err(io::Error::last_os_error()) }
}

/// Only Linux reports the round-trip time.
#[cfg(not(target_os = "linux"))]
pub fn round_trip_time(_: &TcpStream) -> io::Result<Duration> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    /// Normally the kernel picks the port by chance. Binding the socket to it has the same effect every time.
    #[tokio::test]
    async fn connection_to_itself_is_refused_and_leaves_the_port_free() {
        let free = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(free).expect("the port is free");
        let own = socket.connect(free).await.expect("it reaches itself");
        let error = reject_self_connection(own).expect_err("nobody listens");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        std::net::TcpListener::bind(free).expect("the node can start");
    }

    #[tokio::test]
    async fn connect_succeeds_by_hostname_and_ip_address() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();

        for host in ["127.0.0.1", "localhost"] {
            let started = Instant::now();
            let stream = connect(&format!("{host}:{port}")).await.expect(host);
            let trip = round_trip_time(&stream).expect("the kernel knows");
            assert!(trip > Duration::ZERO);
            assert!(started.elapsed() >= trip, "the round trip of {trip:?} is part of connecting");
        }

        drop(listener);
        let error = connect(&format!("localhost:{port}")).await.expect_err("nobody listens");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}
