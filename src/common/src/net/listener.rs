//! A listener that accepts on several addresses and limits the number of connections.
//!
//! A process has a limited number of file descriptors, and a node exits if its log cannot open a file. Each port
//! therefore has a connection limit. At the limit, a new client evicts the oldest idle connection, so clients that only
//! hold connections cannot lock out other clients. While all connections are active, new clients wait in the kernel's
//! accept queue.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use tokio::{
    net::{TcpListener, TcpStream},
    sync::Notify,
    task::AbortHandle,
    time::{Instant, sleep, timeout},
};

use crate::sync::Mutex;

#[cfg(feature = "node")]
use super::local_users::LocalUsers;

/// The delay after a failed accept, which would otherwise fail again immediately, and between checks for free capacity.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// How often a persistent failure is logged.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);

pub struct Listener {
    /// One socket for each address of the host name.
    sockets: Vec<TcpListener>,
    connection_limit: Arc<ConnectionLimit>,
    last_warning: Mutex<Option<Instant>>,
    #[cfg(feature = "node")]
    local_users: Option<LocalUsers>,
}

/// The open connections of a port, and their limit.
#[derive(Debug)]
pub struct ConnectionLimit {
    max: usize,
    open: Mutex<OpenConnections>,
    left: Notify,
}

#[derive(Debug, Default)]
struct OpenConnections {
    next: u64,
    /// The oldest first.
    connections: BTreeMap<u64, TrackedConnection>,
}

#[derive(Debug)]
struct TrackedConnection {
    rests: Arc<AtomicBool>,
    task: Option<AbortHandle>,
}

/// A connection's share of the limit, which is released on drop.
#[derive(Debug)]
pub struct ConnectionPermit {
    connection_limit: Arc<ConnectionLimit>,
    number: u64,
    rests: Arc<AtomicBool>,
}

impl Listener {
    pub fn new(sockets: Vec<TcpListener>, connections_max: usize) -> Self {
        Self {
            sockets,
            connection_limit: ConnectionLimit::new(connections_max),
            last_warning: Mutex::default(),
            #[cfg(feature = "node")]
            local_users: None,
        }
    }

    /// Sets the local users that the port admits. The server enforces this, because it knows the other credentials.
    #[cfg(feature = "node")]
    pub fn with_local_users(self, local_users: Option<LocalUsers>) -> Self {
        Self { local_users, ..self }
    }

    #[cfg(feature = "node")]
    pub fn local_users(&self) -> Option<&LocalUsers> {
        self.local_users.as_ref()
    }

    /// Registers the sockets with the current runtime, so that accepting does not depend on the runtime that created
    /// them.
    pub fn into_current_runtime(self) -> io::Result<Self> {
        let sockets = self.sockets.into_iter().map(|socket| TcpListener::from_std(socket.into_std()?));
        Ok(Self { sockets: sockets.collect::<io::Result<_>>()?, ..self })
    }

    /// Accepts the next client. This method is cancel safe.
    pub async fn accept(&self) -> (TcpStream, SocketAddr, ConnectionPermit) {
        loop {
            self.connection_limit.wait_for_capacity().await;
            match self.accept_any().await {
                Ok((stream, address)) => return (stream, address, self.connection_limit.acquire()),
                Err(error) => self.handle_accept_error(&error),
            }
            sleep(ACCEPT_RETRY_DELAY).await;
        }
    }

    async fn accept_any(&self) -> io::Result<(TcpStream, SocketAddr)> {
        poll_fn(|task| {
            let ready = self.sockets.iter().find_map(|socket| match socket.poll_accept(task) {
                Poll::Ready(accepted) => Some(accepted),
                Poll::Pending => None,
            });
            ready.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    fn handle_accept_error(&self, error: &io::Error) {
        let mut last_warning = self.last_warning.lock();
        if last_warning.is_none_or(|last_warning| last_warning.elapsed() >= ERROR_LOG_INTERVAL) {
            *last_warning = Some(Instant::now());
            let port = self.sockets.first().and_then(|socket| socket.local_addr().ok());
            tracing::warn!(%error, ?port, "cannot accept connections; if there are too many open files, raise the limit (ulimit -n)");
        }
    }
}

/// Creates a listener with a single socket and no practical connection limit.
impl From<TcpListener> for Listener {
    fn from(socket: TcpListener) -> Self {
        Self::new(vec![socket], usize::MAX)
    }
}

impl ConnectionLimit {
    fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, open: Mutex::default(), left: Notify::new() })
    }

    /// Waits until another client can be accepted. The limit can be exceeded by one client, which then evicts an idle
    /// connection.
    async fn wait_for_capacity(&self) {
        loop {
            let left = self.left.notified();
            {
                let open = self.open.lock();
                if open.connections.len() <= self.max {
                    return;
                }
                open.evict_oldest_idle();
            }
            // Check again after the timeout, because a connection might have become idle.
            drop(timeout(ACCEPT_RETRY_DELAY, left).await);
        }
    }

    fn acquire(self: &Arc<Self>) -> ConnectionPermit {
        let rests = Arc::new(AtomicBool::new(true));
        let mut open = self.open.lock();
        if open.connections.len() >= self.max {
            open.evict_oldest_idle();
        }
        let number = open.next;
        open.next += 1;
        open.connections.insert(number, TrackedConnection { rests: Arc::clone(&rests), task: None });
        ConnectionPermit { connection_limit: Arc::clone(self), number, rests }
    }
}

impl OpenConnections {
    /// Closes the oldest idle connection. Its capacity is released once its task has been dropped.
    fn evict_oldest_idle(&self) {
        let mut at_rest = self.connections.values().filter(|connection| connection.rests.load(Ordering::Relaxed));
        if let Some(task) = at_rest.find_map(|connection| connection.task.as_ref()) {
            task.abort();
        }
    }
}

impl ConnectionPermit {
    /// Registers the task that serves the connection, so that eviction can abort the task.
    pub fn set_task(&self, task: AbortHandle) {
        if let Some(connection) = self.connection_limit.open.lock().connections.get_mut(&self.number) {
            connection.task = Some(task);
        }
    }

    /// Marks the connection as idle or active.
    pub fn set_idle(&self, rests: bool) {
        self.rests.store(rests, Ordering::Relaxed);
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.connection_limit.open.lock().connections.remove(&self.number);
        self.connection_limit.left.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    const SOON: Duration = Duration::from_secs(20);

    async fn open(connections_max: usize) -> (Listener, SocketAddr) {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        (Listener::new(vec![socket], connections_max), address)
    }

    /// Accepts a client and holds the connection until it is evicted.
    async fn accept(listener: &Listener) -> Arc<ConnectionPermit> {
        let (stream, _, permit) = timeout(SOON, listener.accept()).await.expect("let in");
        let permit = Arc::new(permit);
        let serving = Arc::clone(&permit);
        let task = tokio::spawn(async move {
            let _held = (stream, serving);
            std::future::pending::<()>().await;
        });
        permit.set_task(task.abort_handle());
        permit
    }

    #[tokio::test]
    async fn oldest_idle_client_is_evicted_for_new_client() {
        let (listener, address) = open(2).await;
        let mut clients = Vec::new();
        for _ in 0..2 {
            clients.push(TcpStream::connect(address).await.unwrap());
            // Drop the handle, so that only the task holds the place and eviction frees it.
            accept(&listener).await.set_idle(clients.len() == 2);
        }

        for expected in [1, 2] {
            clients.push(TcpStream::connect(address).await.unwrap());
            drop(accept(&listener).await);
            let ended = timeout(SOON, clients[expected].read(&mut [0])).await.expect("closed for the new one");
            assert!(!matches!(ended, Ok(1..)));
        }

        let response = timeout(Duration::from_millis(20), clients[0].read(&mut [0])).await;
        assert!(response.is_err(), "something is asked on the first connection");
    }

    #[tokio::test]
    async fn new_clients_wait_at_connection_limit() {
        let (listener, address) = open(1).await;
        let mut clients = Vec::new();
        for _ in 0..3 {
            clients.push(TcpStream::connect(address).await.unwrap());
        }

        let busy = accept(&listener).await;
        busy.set_idle(false);
        let one_more = accept(&listener).await;
        one_more.set_idle(false);

        assert!(timeout(ACCEPT_RETRY_DELAY * 2, listener.accept()).await.is_err(), "there is no place");

        busy.set_idle(true);
        drop(busy);
        accept(&listener).await;
    }

    #[tokio::test]
    async fn all_addresses_of_hostname_share_one_listener() {
        let sockets = [TcpListener::bind("127.0.0.1:0").await, TcpListener::bind("127.0.0.2:0").await];
        let sockets = sockets.map(|socket| socket.unwrap());
        let addresses = sockets.each_ref().map(|socket| socket.local_addr().unwrap());
        let listener = Listener::new(sockets.into(), 9);
        for address in addresses {
            let client = TcpStream::connect(address).await.unwrap();
            let (_, from, _) = timeout(SOON, listener.accept()).await.expect("let in");
            assert_eq!(from, client.local_addr().unwrap());
        }
    }
}
