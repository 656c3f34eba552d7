//! Finds the user at the other end of a TCP connection.
//!
//! The lookup asks the kernel for one socket through `sock_diag(7)`, which takes a few microseconds and never blocks.
//! Scanning `/proc/net/tcp` would take time in proportion to all connections of the machine.

use std::{
    fs, io,
    net::{IpAddr, SocketAddr},
    os::fd::AsRawFd,
    sync::LazyLock,
};

use nix::{
    errno::Errno,
    ifaddrs::getifaddrs,
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrStorage, recv, send, socket},
    unistd::Uid,
};
use tokio::net::TcpStream;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// The size of `nlmsghdr` plus `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// Offsets in the response, which is an `nlmsghdr` followed by an `inet_diag_msg` or an `nlmsgerr`.
const TYPE_OFFSET: usize = 4;
const ERROR_OFFSET: usize = 16;
const STATE_OFFSET: usize = 17;
const UID_OFFSET: usize = 80;
const INODE_OFFSET: usize = 84;
/// `ESTABLISHED`, and `FIN_WAIT1` and `FIN_WAIT2` for a client that has closed its sending side.
const CLIENT_STATES: [u8; 3] = [1, 4, 5];
const STATE_LISTEN: u8 = 10;
/// With this interface index, the lookup also finds a client that has bound its socket to the loopback interface.
const LOOPBACK_INTERFACE: u32 = 1;
const OVERFLOW_UID_DEFAULT: u32 = 65_534;

/// The ID that the kernel reports for every user outside this user namespace. `None` if all users are mapped.
static UNMAPPED_UID: LazyLock<Option<Uid>> = LazyLock::new(|| {
    let map = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    let overflow = fs::read_to_string("/proc/sys/kernel/overflowuid").ok().and_then(|uid| uid.trim().parse().ok());
    (!maps_all_users(&map)).then(|| Uid::from_raw(overflow.unwrap_or(OVERFLOW_UID_DEFAULT)))
});

/// Where a connection comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionOwner {
    /// Another machine or network namespace.
    Remote,
    User(Uid),
}

#[derive(Debug, thiserror::Error)]
pub enum OwnerError {
    #[error("the client has already closed its socket")]
    Closed,
    #[error("the user has no ID in this user namespace")]
    Unmapped,
    #[error("the kernel does not report the owners of sockets (sock_diag): {0}")]
    Unavailable(#[from] io::Error),
}

struct SocketInfo {
    state: u8,
    uid: Uid,
    /// Zero if no process has the socket open. The kernel reports root as the owner of a closed socket.
    inode: u32,
}

/// Identifies the client of an accepted connection.
pub fn connection_owner(accepted: &TcpStream) -> Result<ConnectionOwner, OwnerError> {
    let addresses = || accepted.peer_addr().and_then(|client| Ok((client, accepted.local_addr()?)));
    let (client, server) = addresses().map_err(|_| OwnerError::Closed)?;
    // Without an exact match, the kernel returns any listener on the client's port.
    let found = find_socket(client, server)?.filter(|socket| socket.state != STATE_LISTEN);
    // After a reset, the addresses could belong to a newer connection of another user.
    addresses().map_err(|_| OwnerError::Closed)?;
    match found {
        Some(socket) if socket.inode != 0 && CLIENT_STATES.contains(&socket.state) => {
            socket.owner().map(ConnectionOwner::User)
        }
        None if !is_own_address(client.ip().to_canonical())? => Ok(ConnectionOwner::Remote),
        Some(_) | None => Err(OwnerError::Closed),
    }
}

/// Checks that lookups work here, by looking up the socket on which this process listens.
pub fn check_support(listener: SocketAddr) -> Result<(), OwnerError> {
    // A kernel without the TCP diagnostics module responds as if the socket did not exist.
    let own = find_socket(listener, SocketAddr::new(listener.ip(), 0))?;
    own.ok_or_else(|| io::Error::from(io::ErrorKind::Unsupported))?.owner().map(drop)
}

impl SocketInfo {
    fn owner(&self) -> Result<Uid, OwnerError> {
        if Some(self.uid) == *UNMAPPED_UID { Err(OwnerError::Unmapped) } else { Ok(self.uid) }
    }
}

/// Finds the socket at `source` that is connected to `target`.
fn find_socket(source: SocketAddr, target: SocketAddr) -> io::Result<Option<SocketInfo>> {
    let netlink =
        socket(AddressFamily::Netlink, SockType::Datagram, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkSockDiag)?;
    send(netlink.as_raw_fd(), &request(source, target), MsgFlags::empty())?;

    let mut response = [0; 512];
    // The kernel queues its response before `send` returns.
    let length = recv(netlink.as_raw_fd(), &mut response, MsgFlags::MSG_DONTWAIT)?;
    let response = &response[..length];

    if u16::from_ne_bytes(field(response, TYPE_OFFSET)?) != SOCK_DIAG_BY_FAMILY {
        return match Errno::from_raw(-i32::from_ne_bytes(field(response, ERROR_OFFSET)?)) {
            Errno::ENOENT => Ok(None),
            error => Err(error.into()),
        };
    }
    Ok(Some(SocketInfo {
        state: u8::from_ne_bytes(field(response, STATE_OFFSET)?),
        uid: Uid::from_raw(u32::from_ne_bytes(field(response, UID_OFFSET)?)),
        inode: u32::from_ne_bytes(field(response, INODE_OFFSET)?),
    }))
}

fn field<const BYTES: usize>(response: &[u8], offset: usize) -> io::Result<[u8; BYTES]> {
    let bytes = response.get(offset..).and_then(<[u8]>::first_chunk);
    bytes.copied().ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

fn request(source: SocketAddr, target: SocketAddr) -> Vec<u8> {
    let family = if source.ip().to_canonical().is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    let interface = match source {
        SocketAddr::V6(source) if source.scope_id() != 0 => source.scope_id(),
        SocketAddr::V4(_) | SocketAddr::V6(_) => LOOPBACK_INTERFACE,
    };

    let sequence_and_pid = [0; 8];
    let all_states = [0xff; 4];
    let no_cookie = [0xff; 8];
    let fields: [&[u8]; 12] = [
        &REQUEST_BYTES.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(libc::NLM_F_REQUEST as u16).to_ne_bytes(),
        &sequence_and_pid,
        &[family as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &all_states,
        &source.port().to_be_bytes(),
        &target.port().to_be_bytes(),
        &address_bytes(source.ip()),
        &address_bytes(target.ip()),
        &interface.to_ne_bytes(),
        &no_cookie,
    ];
    fields.concat()
}

fn address_bytes(address: IpAddr) -> [u8; 16] {
    match address.to_canonical() {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(address) => address.octets(),
    }
}

fn is_own_address(address: IpAddr) -> io::Result<bool> {
    let is_same = |own: SockaddrStorage| match address {
        IpAddr::V4(address) => own.as_sockaddr_in().is_some_and(|own| own.ip() == address),
        IpAddr::V6(address) => own.as_sockaddr_in6().is_some_and(|own| own.ip() == address),
    };
    Ok(address.is_loopback() || getifaddrs()?.filter_map(|interface| interface.address).any(is_same))
}

/// Whether the ranges in a `uid_map` cover every user ID.
fn maps_all_users(map: &str) -> bool {
    let lengths = map.lines().filter_map(|range| range.split_whitespace().nth(2)?.parse::<u64>().ok());
    lengths.sum::<u64>() >= u64::from(u32::MAX)
}

#[cfg(test)]
mod tests {
    use nix::unistd::geteuid;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpSocket},
    };

    use super::*;

    /// Returns the client's and the server's end of a connection.
    async fn connection(listen: &str, dial: &str) -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind((listen, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        check_support(address).unwrap();
        let client = TcpStream::connect((dial, address.port())).await.unwrap();
        (client, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn owner_is_found_for_every_form_of_loopback_address() {
        for (listen, dial) in [
            ("127.0.0.1", "127.0.0.1"),
            ("127.3.2.1", "127.3.2.1"),
            ("::1", "::1"),
            ("127.0.0.1", "::ffff:127.0.0.1"),
            ("::ffff:127.0.0.1", "127.0.0.1"),
        ] {
            let (_client, accepted) = connection(listen, dial).await;
            let owner = connection_owner(&accepted).expect(listen);
            assert_eq!(owner, ConnectionOwner::User(geteuid()), "{dial} to {listen}");
        }
    }

    #[tokio::test]
    async fn half_closed_client_has_owner_but_closed_client_has_none() {
        let (mut client, mut accepted) = connection("127.0.0.1", "127.0.0.1").await;
        client.shutdown().await.expect("half-closed");
        assert_eq!(accepted.read(&mut [0]).await.expect("the end"), 0);
        assert_eq!(connection_owner(&accepted).unwrap(), ConnectionOwner::User(geteuid()));
        drop(client);
        assert!(matches!(connection_owner(&accepted), Err(OwnerError::Closed)));
    }

    #[tokio::test]
    async fn reset_client_is_not_mistaken_for_listener_on_its_port() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        // Other connections can share the port of an unbound client, and would keep it in use.
        let client = TcpSocket::new_v4().unwrap();
        client.bind(([127, 3, 2, 2], 0).into()).unwrap();
        let client = client.connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut accepted, address) = listener.accept().await.unwrap();

        client.set_zero_linger().unwrap();
        drop(client);
        accepted.read(&mut [0]).await.unwrap_err();
        let _listener = TcpListener::bind(address).await.expect("the port is free");

        assert!(matches!(connection_owner(&accepted), Err(OwnerError::Closed)));
    }

    #[test]
    fn only_full_uid_map_covers_all_users() {
        assert!(maps_all_users("         0          0 4294967295\n"));
        assert!(!maps_all_users("0 1000 1\n1 100000 65536\n"));
        assert!(!maps_all_users(""));
    }
}
