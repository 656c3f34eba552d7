//! Listens for clients on a TCP port, a Unix socket, or a socket passed by systemd.

use std::{
    env, fs,
    io::{self, ErrorKind},
    net::{IpAddr, SocketAddr},
    os::{
        fd::{AsFd, FromRawFd, OwnedFd, RawFd},
        unix::fs::FileTypeExt,
    },
    path::{Path, PathBuf},
    sync::Arc,
};

use nix::{
    fcntl::{FcntlArg, FdFlag, fcntl},
    sys::socket::{Backlog, listen},
};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{connection, state::BridgeState};

/// Connections that may wait to be accepted, while the process starts or is busy.
const BACKLOG: i32 = 4096;
/// The first descriptor that systemd passes (sd_listen_fds(3)).
const LISTEN_FDS_START: RawFd = 3;

/// The listen address from the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenAddress {
    Tcp { host: String, port: u16 },
    Unix(PathBuf),
}

/// A bound socket. Clients can connect, but their connections are not accepted yet.
#[derive(Debug)]
pub enum BoundSocket {
    Tcp(std::net::TcpListener),
    Unix(std::os::unix::net::UnixListener),
}

pub enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

pub enum ClientStream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl ListenAddress {
    /// Parses `host` as either `unix:PATH` or a host name to combine with `port`.
    pub fn new(host: &str, port: u16) -> Self {
        match host.strip_prefix("unix:") {
            Some(path) => ListenAddress::Unix(path.into()),
            None => ListenAddress::Tcp { host: host.to_owned(), port },
        }
    }

    pub fn bind(&self) -> io::Result<BoundSocket> {
        match self {
            ListenAddress::Tcp { host, port } => BoundSocket::Tcp(std::net::TcpListener::bind((host.as_str(), *port))?),
            ListenAddress::Unix(path) => {
                remove_socket(path)?;
                BoundSocket::Unix(std::os::unix::net::UnixListener::bind(path)?)
            }
        }
        .prepare()
    }
}

/// Removes a socket left by an earlier process. Other file types are never removed.
fn remove_socket(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(there) if there.file_type().is_socket() => fs::remove_file(path),
        Ok(_) => Err(io::Error::new(ErrorKind::AlreadyExists, "the path exists and is not a socket")),
        Err(_) => Ok(()),
    }
}

impl BoundSocket {
    /// The socket that systemd has opened for this process, if there is one.
    pub fn from_systemd() -> Option<io::Result<Self>> {
        let number = |name: &str| env::var(name).ok()?.parse::<u32>().ok();
        let is_ours = number("LISTEN_PID") == Some(std::process::id()) && number("LISTEN_FDS") > Some(0);
        is_ours.then(|| {
            // SAFETY: the process that set these variables passes this descriptor, and nothing else here uses it.
            let socket = unsafe { OwnedFd::from_raw_fd(LISTEN_FDS_START) };
            // Job commands must not inherit the socket.
            fcntl(&socket, FcntlArg::F_SETFD(FdFlag::FD_CLOEXEC))?;
            let tcp = std::net::TcpListener::from(socket);
            match tcp.local_addr() {
                Ok(_) => BoundSocket::Tcp(tcp),
                Err(_) => BoundSocket::Unix(OwnedFd::from(tcp).into()),
            }
            .prepare()
        })
    }

    fn prepare(self) -> io::Result<Self> {
        match &self {
            BoundSocket::Tcp(listener) => {
                listen(&listener.as_fd(), Backlog::new(BACKLOG)?)?;
                listener.set_nonblocking(true)?;
            }
            BoundSocket::Unix(listener) => {
                listen(&listener.as_fd(), Backlog::new(BACKLOG)?)?;
                listener.set_nonblocking(true)?;
            }
        }
        Ok(self)
    }

    /// The TCP address, if there is one.
    pub fn address(&self) -> Option<SocketAddr> {
        match self {
            BoundSocket::Tcp(listener) => listener.local_addr().ok(),
            BoundSocket::Unix(_) => None,
        }
    }

    /// Returns whether the socket is reachable from other machines.
    pub fn is_remotely_reachable(&self) -> bool {
        self.address().is_some_and(|address| !is_loopback(address.ip()))
    }

    /// Must be called within a runtime.
    pub fn listen(self) -> io::Result<Listener> {
        Ok(match self {
            BoundSocket::Tcp(listener) => Listener::Tcp(TcpListener::from_std(listener)?),
            BoundSocket::Unix(listener) => Listener::Unix(UnixListener::from_std(listener)?),
        })
    }
}

fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

impl Listener {
    pub async fn accept(&self) -> io::Result<ClientStream> {
        Ok(match self {
            Listener::Tcp(listener) => {
                let (stream, _) = listener.accept().await?;
                stream.set_nodelay(true)?;
                ClientStream::Tcp(stream)
            }
            Listener::Unix(listener) => ClientStream::Unix(listener.accept().await?.0),
        })
    }
}

impl ClientStream {
    /// Spawns a task that serves the client.
    pub fn serve(self, bridge: &Arc<BridgeState>, sessions: &TaskTracker, stop: &CancellationToken) {
        let bridge = Arc::clone(bridge);
        let stop = stop.clone();
        match self {
            ClientStream::Tcp(stream) => drop(sessions.spawn(async move {
                if stop.run_until_cancelled(Box::pin(bridge.admits(&stream))).await == Some(true) {
                    connection::serve(bridge, stream, stop).await;
                }
            })),
            // The permissions of the socket's file decide.
            ClientStream::Unix(stream) => drop(sessions.spawn(connection::serve(bridge, stream, stop))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unix_socket_replaces_only_a_stale_socket() {
        let directory = tempfile::tempdir().expect("a directory can be made");
        let address =
            |name: &str| ListenAddress::new(&format!("unix:{}", directory.path().join(name).display()), 11300);
        drop(address("socket").bind().expect("a new socket"));
        assert!(!address("socket").bind().expect("in the place of the old one").is_remotely_reachable());
        fs::write(directory.path().join("file"), "text").unwrap();
        assert_eq!(address("file").bind().expect_err("it is no socket").kind(), ErrorKind::AlreadyExists);
    }

    #[test]
    fn only_loopback_is_not_remotely_reachable() {
        for (host, is_open) in [("127.0.0.1", false), ("::1", false), ("localhost", false)] {
            let bound = ListenAddress::new(host, 0).bind().unwrap_or_else(|error| panic!("{host}: {error}"));
            assert_eq!(bound.is_remotely_reachable(), is_open, "{host}");
        }
        for (ip, expect) in [("0.0.0.0", false), ("::", false), ("10.0.0.1", false), ("::ffff:127.0.0.1", true)] {
            assert_eq!(is_loopback(ip.parse().unwrap()), expect, "{ip}");
        }
    }
}
