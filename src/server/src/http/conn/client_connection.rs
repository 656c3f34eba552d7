//! The client of a connection, and the limits for unauthenticated clients.
//!
//! A cluster that requires tokens still responds to unauthenticated clients, with an error or the login page. Limits
//! prevent these clients from exhausting a node's resources: [`CONNECTIONS_MAX`], [`TIMEOUT`], [`HEAD_BYTES_MAX`], and
//! five seconds for the TLS handshake. The first valid token on a connection lifts the limits. The limits do not
//! apply to local programs, or if tokens are not required.

use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use raftq_common::{
    net::{ConnectionPermit, local_users::LocalRejection},
    sync::Mutex,
};
use tokio::{task::AbortHandle, time::Instant};

/// The maximum number of concurrent unauthenticated connections. A new connection evicts the oldest connection. A
/// client presents a token with the first request, so only clients without a token stay in the list for long. Rejecting
/// the new connection instead would let unauthenticated clients lock out all other clients.
pub const CONNECTIONS_MAX: usize = 1_024;
/// The time in which an unauthenticated client must read the response and send the next request. A request fits in one
/// packet, and the web UI in a few.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of an unauthenticated request head. This is enough for a token and a thousand job IDs.
pub const HEAD_BYTES_MAX: usize = 16 << 10;

/// The client's side of a connection. All requests of the connection share it.
#[derive(Debug)]
pub struct ClientConnection {
    origin: Origin,
    /// This connection's slot in the port's connection limit.
    permit: Option<ConnectionPermit>,
    /// `None` if the limits for unauthenticated clients never applied to this connection.
    slot: Option<AnonymousSlot>,
    is_on_this_machine: bool,
    /// Set before the first request if the client is a local user that the node does not admit without a token.
    local_rejection: OnceLock<LocalRejection>,
    /// The expiry time of the last request's token if the token expires soon, otherwise 0.
    token_expires_at: AtomicU64,
    /// The number of [`ActiveRequest`] guards.
    active_requests: AtomicUsize,
    task: OnceLock<AbortHandle>,
    /// Whether the connection carries several requests at a time.
    is_multiplexed: AtomicBool,
}

/// Keeps a connection from being marked as idle until the guard is dropped.
#[derive(Debug)]
pub struct ActiveRequest(Arc<ClientConnection>);

#[derive(Clone, Copy, Debug)]
enum Origin {
    Network(IpAddr),
    /// The admin socket, with the client's UID.
    Socket(Option<u32>),
}

/// An entry in the list of unauthenticated connections.
#[derive(Debug)]
struct AnonymousSlot {
    limiter: Arc<AnonymousLimiter>,
    number: u64,
    has_token: AtomicBool,
    /// How many more bytes the client can send until the next request head must be complete.
    read_budget: AtomicUsize,
}

impl ClientConnection {
    pub fn remote(address: SocketAddr, limiter: Option<&Arc<AnonymousLimiter>>) -> Self {
        let slot = limiter.filter(|_| !is_local(address.ip())).map(|limiter| AnonymousSlot {
            number: limiter.register(Instant::now()),
            limiter: Arc::clone(limiter),
            has_token: AtomicBool::new(false),
            read_budget: AtomicUsize::new(HEAD_BYTES_MAX),
        });

        let is_on_this_machine = is_local(address.ip());
        Self {
            origin: Origin::Network(address.ip()),
            permit: None,
            slot,
            is_on_this_machine,
            token_expires_at: AtomicU64::new(0),
            active_requests: AtomicUsize::new(0),
            local_rejection: OnceLock::new(),
            task: OnceLock::new(),
            is_multiplexed: AtomicBool::new(false),
        }
    }

    pub fn from_admin_socket(uid: Option<u32>) -> Self {
        Self {
            origin: Origin::Socket(uid),
            permit: None,
            slot: None,
            is_on_this_machine: true,
            token_expires_at: AtomicU64::new(0),
            active_requests: AtomicUsize::new(0),
            local_rejection: OnceLock::new(),
            task: OnceLock::new(),
            is_multiplexed: AtomicBool::new(false),
        }
    }

    pub fn with_permit(mut self, permit: ConnectionPermit) -> Self {
        self.permit = Some(permit);
        self
    }

    /// Records that all buffered response bytes were sent. Without an active request, the connection is now idle, and
    /// can be evicted in favor of a new connection. HTTP/2 connections do not report this, so they stay active.
    pub fn record_flush(&self) {
        if self.active_requests.load(Ordering::Relaxed) == 0 {
            self.set_idle(true);
        }
    }

    fn set_idle(&self, is_idle: bool) {
        if let Some(permit) = &self.permit {
            permit.set_idle(is_idle);
        }
    }

    /// Compares the connection's local address with the client's address. They are equal only for a program on this
    /// machine.
    pub fn with_local_address(mut self, local: Option<SocketAddr>) -> Self {
        let Origin::Network(address) = self.origin else { return self };
        self.is_on_this_machine |= local.is_some_and(|local| local.ip().to_canonical() == address.to_canonical());
        self
    }

    /// Returns the client's IP address, or `None` for the admin socket.
    pub fn address(&self) -> Option<IpAddr> {
        match self.origin {
            Origin::Network(address) => Some(address.to_canonical()),
            Origin::Socket(_) => None,
        }
    }

    pub fn is_local(&self) -> bool {
        self.is_on_this_machine
    }

    pub fn reject_local_user(&self, rejection: LocalRejection) {
        self.local_rejection.get_or_init(|| rejection);
    }

    pub fn local_rejection(&self) -> Option<&LocalRejection> {
        self.local_rejection.get()
    }

    /// Registers the task that serves the connection, so that the task can be aborted.
    pub fn register_task(&self, task: AbortHandle) {
        self.task.get_or_init(|| task.clone());
        if let Some(permit) = &self.permit {
            permit.set_task(task.clone());
        }
        if let Some(slot) = self.anonymous_slot() {
            slot.limiter.register_task(slot.number, task);
        }
    }

    pub fn mark_multiplexed(&self) {
        self.is_multiplexed.store(true, Ordering::Relaxed);
    }

    /// Returns how many more bytes to read from an unauthenticated client, or `None` if there is no limit. hyper's own
    /// head limit is not used, because that limit cannot be lifted on an open connection.
    pub fn read_budget(&self) -> Option<usize> {
        self.anonymous_slot().map(|slot| slot.read_budget.load(Ordering::Relaxed))
    }

    /// Deducts from the [read budget](Self::read_budget), which must cover `bytes`.
    pub fn record_read(&self, bytes: usize) {
        if let Some(slot) = self.anonymous_slot() {
            slot.read_budget.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    fn anonymous_slot(&self) -> Option<&AnonymousSlot> {
        self.slot.as_ref().filter(|slot| !slot.has_token.load(Ordering::Relaxed))
    }

    /// Records that a request head has arrived, and marks the connection as active. `body_bytes` is the declared length
    /// of the body, which precedes the next head.
    pub fn begin_request(self: Arc<Self>, body_bytes: u64) -> ActiveRequest {
        if let Some(slot) = self.anonymous_slot() {
            let body_bytes = usize::try_from(body_bytes).unwrap_or(usize::MAX);
            slot.read_budget.store(HEAD_BYTES_MAX.saturating_add(body_bytes), Ordering::Relaxed);
            slot.limiter.record_request(slot.number, Instant::now());
        }

        self.active_requests.fetch_add(1, Ordering::Relaxed);
        self.set_idle(false);
        ActiveRequest(self)
    }

    /// Records that a request presented a valid token. `expires_at` is the expiry time, if the token expires soon.
    pub fn mark_authenticated(&self, expires_at: Option<u64>) {
        self.token_expires_at.store(expires_at.unwrap_or(0), Ordering::Relaxed);
        if let Some(slot) = self.anonymous_slot() {
            slot.has_token.store(true, Ordering::Relaxed);
            slot.limiter.unregister(slot.number);
        }
    }

    /// Returns the expiry time of the last request's token, if the token expires soon.
    pub fn token_expires_at(&self) -> Option<u64> {
        Some(self.token_expires_at.load(Ordering::Relaxed)).filter(|at| *at > 0)
    }
}

impl Drop for ClientConnection {
    fn drop(&mut self) {
        if let Some(slot) = self.anonymous_slot() {
            slot.limiter.unregister(slot.number);
        }
    }
}

impl ActiveRequest {
    /// Returns the task of the connection, if aborting it would affect no other request.
    pub fn own_task(&self) -> Option<AbortHandle> {
        self.0.task.get().filter(|_| !self.0.is_multiplexed.load(Ordering::Relaxed)).cloned()
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.0.active_requests.fetch_sub(1, Ordering::Relaxed);
    }
}

/// An address, or `unix:UID`.
impl fmt::Display for ClientConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.origin {
            Origin::Network(address) => address.to_canonical().fmt(f),
            Origin::Socket(Some(uid)) => write!(f, "unix:{uid}"),
            Origin::Socket(None) => f.write_str("unix"),
        }
    }
}

/// Whether this is a program on this machine.
fn is_local(address: IpAddr) -> bool {
    address.to_canonical().is_loopback() && !is_remote_in_tests(address)
}

/// The loopback address that tests use to connect as a remote client.
#[cfg(test)]
pub const TEST_REMOTE_ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 46));

#[cfg(test)]
fn is_remote_in_tests(address: IpAddr) -> bool {
    address == TEST_REMOTE_ADDRESS
}

#[cfg(not(test))]
fn is_remote_in_tests(_: IpAddr) -> bool {
    false
}

/// The connections that have not presented a valid token.
#[derive(Debug, Default)]
pub struct AnonymousLimiter(Mutex<AnonymousConnections>);

#[derive(Debug, Default)]
struct AnonymousConnections {
    next_number: u64,
    /// Ordered from oldest to newest.
    open: BTreeMap<u64, AnonymousConnection>,
}

#[derive(Debug)]
struct AnonymousConnection {
    /// When the connection was opened or last received a request.
    active_at: Instant,
    task: Option<AbortHandle>,
}

impl AnonymousLimiter {
    fn register(&self, now: Instant) -> u64 {
        let mut connections = self.0.lock();
        if connections.open.len() >= CONNECTIONS_MAX
            && let Some((_, AnonymousConnection { task: Some(task), .. })) = connections.open.pop_first()
        {
            task.abort();
        }

        let number = connections.next_number;
        connections.next_number += 1;
        connections.open.insert(number, AnonymousConnection { active_at: now, task: None });
        number
    }

    fn register_task(&self, number: u64, task: AbortHandle) {
        match self.0.lock().open.get_mut(&number) {
            Some(connection) => connection.task = Some(task),
            // Newer connections have already evicted this connection.
            None => task.abort(),
        }
    }

    fn record_request(&self, number: u64, now: Instant) {
        if let Some(connection) = self.0.lock().open.get_mut(&number) {
            connection.active_at = now;
        }
    }

    fn unregister(&self, number: u64) {
        self.0.lock().open.remove(&number);
    }

    /// Closes the connections that have timed out.
    pub fn close_expired(&self, now: Instant) {
        self.0.lock().open.retain(|_, connection| {
            let has_expired = now.saturating_duration_since(connection.active_at) >= TIMEOUT;
            if let Some(task) = connection.task.as_ref().filter(|_| has_expired) {
                task.abort();
            }
            !has_expired || connection.task.is_none()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl ClientConnection {
        fn is_anonymous(&self) -> bool {
            self.anonymous_slot().is_some()
        }
    }

    /// Creates an unauthenticated connection that stays open until aborted.
    fn anonymous_client(limiter: &Arc<AnonymousLimiter>) -> (ClientConnection, tokio::task::JoinHandle<()>) {
        let connection = ClientConnection::remote((TEST_REMOTE_ADDRESS, 1).into(), Some(limiter));
        let serving = tokio::spawn(std::future::pending());
        connection.register_task(serving.abort_handle());
        (connection, serving)
    }

    #[tokio::test]
    async fn oldest_anonymous_client_is_evicted_but_authenticated_stays() {
        let limiter = Arc::<AnonymousLimiter>::default();
        let (authenticated, authenticated_task) = anonymous_client(&limiter);
        let (silent, silent_task) = anonymous_client(&limiter);
        authenticated.mark_authenticated(None);

        let others: Vec<_> = (1..CONNECTIONS_MAX).map(|_| anonymous_client(&limiter)).collect();
        tokio::task::yield_now().await;
        assert!(!silent_task.is_finished(), "there is just room for it");

        let _one_more = anonymous_client(&limiter);
        assert!(silent_task.await.is_err_and(|error| error.is_cancelled()));
        assert!(silent.is_anonymous());
        assert!(!authenticated_task.is_finished());
        assert!(!authenticated.is_anonymous());

        drop(others);
        assert_eq!(limiter.0.lock().open.len(), 1, "those who go leave no trace");
    }

    #[tokio::test]
    async fn anonymous_client_with_timely_request_stays_connected() {
        let limiter = Arc::<AnonymousLimiter>::default();
        let (_silent, silent_task) = anonymous_client(&limiter);
        let (active, active_task) = anonymous_client(&limiter);

        let began = Instant::now();
        active.slot.as_ref().unwrap().limiter.record_request(1, began + TIMEOUT / 2);
        limiter.close_expired(began + TIMEOUT);

        assert!(silent_task.await.is_err());
        assert!(!active_task.is_finished());
    }

    #[test]
    fn local_clients_are_not_limited_as_anonymous() {
        let limiter = Arc::<AnonymousLimiter>::default();
        for (address, is_anonymous) in [
            ("127.0.0.1:1", false),
            ("[::1]:1", false),
            ("[::ffff:127.0.0.1]:1", false),
            ("10.0.0.1:1", true),
            ("[::ffff:10.0.0.1]:1", true),
        ] {
            let address: SocketAddr = address.parse().unwrap();
            assert_eq!(ClientConnection::remote(address, Some(&limiter)).is_anonymous(), is_anonymous, "{address}");
            assert!(!ClientConnection::remote(address, None).is_anonymous());
        }
    }
}
