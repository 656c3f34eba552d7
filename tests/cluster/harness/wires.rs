//! Proxies between nodes, called wires, that simulate network partitions. A cut wire forwards nothing and reports no
//! error.
//!
//! ```text
//!   node 1 ──► wire to 2 ──► peer listener of node 2        node 2 advertises the proxy's address
//! ```
//!
//! A proxy identifies the connecting node by its source address, which a [`Plug`] sets. A cut delays bytes instead of
//! resetting the connection, because a reset would reveal the partition to the nodes. The proxies require neither root
//! nor a network namespace.

use std::{
    collections::BTreeSet,
    io::{ErrorKind, Read, Write},
    net::{IpAddr, Ipv4Addr, Shutdown, TcpListener, TcpStream},
    path::Path,
    sync::{Arc, Mutex, MutexGuard},
    thread,
    time::Duration,
};

use super::faults::compile_library;

/// The interval at which proxy threads check for partitions and shutdown.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The last byte of a source address in this network is the ID of the connecting node.
const SOURCE_NETWORK: [u8; 3] = [127, 0, 2];

/// Lets the proxies recognize a process, if it starts with `library` in `LD_PRELOAD` and `source` in `WIRE_SOURCE`.
///
/// Looking up the owner of a socket would require root, because nodes and workers hide their descriptors in `/proc`.
pub struct Plug {
    pub library: String,
    pub source: String,
}

impl Plug {
    pub fn new(node: u64, directory: &Path) -> Self {
        let library = directory.join("wires.so");
        if !library.exists() {
            compile_library("wires", include_str!("wires.c"), directory);
        }
        let [first, second, third] = SOURCE_NETWORK;
        let source = Ipv4Addr::new(first, second, third, u8::try_from(node).expect("the ID fits in an address"));
        Self { library: library.display().to_string(), source: source.to_string() }
    }
}

/// Shared by the nodes of a cluster and by the test that cuts the wires.
#[derive(Clone, Default)]
pub struct Wires(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The (client, server) pairs whose connections are blocked in both directions.
    cut: BTreeSet<(u64, u64)>,
    stopped: bool,
}

impl Wires {
    /// Starts a proxy for `node`, which listens at `target`. Returns the proxy's address.
    pub fn start_proxy(&self, node: u64, target: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        listener.set_nonblocking(true).expect("a listener can be made nonblocking");
        let address = listener.local_addr().expect("the listener is bound").to_string();
        let wires = self.clone();
        let target = target.to_owned();
        thread::spawn(move || wires.accept(&listener, node, &target));
        address
    }

    /// Cuts the wires between two nodes in both directions.
    pub fn cut(&self, one: u64, other: u64) {
        self.state().cut.extend([(one, other), (other, one)]);
    }

    /// Cuts only the connections that `client` opens to `server`, as a firewall on the server does.
    pub fn block_connections(&self, client: u64, server: u64) {
        self.state().cut.insert((client, server));
    }

    pub fn heal(&self) {
        self.state().cut.clear();
    }

    /// Stops the proxy threads. The nodes must have exited.
    pub fn tear_down(&self) {
        self.state().stopped = true;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no holder of this lock panics")
    }

    fn is_cut(&self, from: u64, to: u64) -> bool {
        self.state().cut.contains(&(from, to))
    }

    fn is_stopped(&self) -> bool {
        self.state().stopped
    }

    fn accept(&self, listener: &TcpListener, to: u64, target: &str) {
        while !self.is_stopped() {
            match listener.accept() {
                Ok((stream, _)) => {
                    let wires = self.clone();
                    let target = target.to_owned();
                    thread::spawn(move || wires.connect(stream, to, &target));
                }
                Err(_) => thread::sleep(POLL_INTERVAL),
            }
        }
    }

    fn connect(&self, near: TcpStream, to: u64, target: &str) {
        near.set_nonblocking(false).expect("a stream can be made blocking");
        let Some(from) = connecting_node(&near) else { return };
        self.wait_while_cut(from, to);
        // If the node is unreachable, close the connection immediately, as a direct connection would fail.
        let Ok(far) = TcpStream::connect(target) else { return };

        let copy = |stream: &TcpStream| stream.try_clone().expect("a stream can be duplicated");
        let back_from = copy(&far);
        let back_to = copy(&near);
        let wires = self.clone();
        thread::spawn(move || wires.forward(back_from, back_to, from, to));
        self.forward(near, far, from, to);
    }

    /// Blocks while the wire is cut.
    fn wait_while_cut(&self, from: u64, to: u64) {
        while self.is_cut(from, to) && !self.is_stopped() {
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn forward(&self, mut near: TcpStream, mut far: TcpStream, from: u64, to: u64) {
        near.set_nodelay(true).expect("TCP_NODELAY can be set");
        near.set_read_timeout(Some(POLL_INTERVAL)).expect("a stream's timeout can be set");
        let mut bytes = vec![0; 64 << 10];
        while !self.is_stopped() {
            let read = near.read(&mut bytes);
            self.wait_while_cut(from, to);
            match read {
                Ok(count) if count > 0 && far.write_all(&bytes[..count]).is_ok() => {}
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
                Ok(_) | Err(_) => break,
            }
        }
        // The other side may have closed the connection first.
        let _ = far.shutdown(Shutdown::Both);
        let _ = near.shutdown(Shutdown::Both);
    }
}

/// Returns `None` if the process that opened the connection has no [`Plug`].
fn connecting_node(accepted: &TcpStream) -> Option<u64> {
    let IpAddr::V4(source) = accepted.peer_addr().ok()?.ip() else { return None };
    let [network @ .., node] = source.octets();
    (network == SOURCE_NETWORK).then_some(node.into())
}
