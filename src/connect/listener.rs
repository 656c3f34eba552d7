//! A port: the addresses at which it listens, and how many connections it holds.
//!
//! A process may have only so many files and connections open, and a node whose log can't open a file ends. So each port
//! has a number of places. If there is none for a new client, the oldest connection goes on which nothing is asked.
//! Clients that only hold connections can't keep others out. While all places are in use, new clients wait in the
//! kernel's queue.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    io,
    net::SocketAddr,
    sync::{
        Arc, Mutex, MutexGuard,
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

/// The pause after a failed accept, which would fail again at once, and between looks for a free place.
const PAUSE: Duration = Duration::from_millis(50);
/// A failure that lasts is reported this often.
const TELL_EVERY: Duration = Duration::from_secs(60);

pub struct Listener {
    /// The name has these addresses.
    sockets: Vec<TcpListener>,
    places: Arc<Places>,
    told: Mutex<Option<Instant>>,
}

/// The places of a port.
#[derive(Debug)]
pub struct Places {
    max: usize,
    open: Mutex<Open>,
    left: Notify,
}

#[derive(Debug, Default)]
struct Open {
    next: u64,
    /// The oldest first.
    connections: BTreeMap<u64, Connection>,
}

#[derive(Debug)]
struct Connection {
    rests: Arc<AtomicBool>,
    task: Option<AbortHandle>,
}

/// One connection's place, until this is dropped.
#[derive(Debug)]
pub struct Place {
    places: Arc<Places>,
    number: u64,
    rests: Arc<AtomicBool>,
}

impl Listener {
    pub fn new(sockets: Vec<TcpListener>, places: usize) -> Self {
        Self { sockets, places: Places::new(places), told: Mutex::default() }
    }

    /// Registers the sockets with the current runtime, so that accepting does not depend on the runtime that created them.
    pub fn into_current_runtime(self) -> io::Result<Self> {
        let sockets = self.sockets.into_iter().map(|socket| TcpListener::from_std(socket.into_std()?));
        Ok(Self { sockets: sockets.collect::<io::Result<_>>()?, ..self })
    }

    /// The next client. Cancel-safe.
    pub async fn accept(&self) -> (TcpStream, SocketAddr, Place) {
        loop {
            self.places.room().await;
            match self.accept_any().await {
                Ok((stream, address)) => return (stream, address, self.places.enter()),
                Err(error) => self.failed(&error),
            }
            sleep(PAUSE).await;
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

    fn failed(&self, error: &io::Error) {
        let mut told = self.told.lock().expect("nothing panics under this lock");
        if told.is_none_or(|told| told.elapsed() >= TELL_EVERY) {
            *told = Some(Instant::now());
            let port = self.sockets.first().and_then(|socket| socket.local_addr().ok());
            tracing::warn!(%error, ?port, "connections can't be accepted; if there are too many open files, raise their limit (ulimit -n)");
        }
    }
}

/// A single socket without a limit worth mentioning.
impl From<TcpListener> for Listener {
    fn from(socket: TcpListener) -> Self {
        Self::new(vec![socket], usize::MAX)
    }
}

impl Places {
    fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, open: Mutex::default(), left: Notify::new() })
    }

    /// Returns when another client may be let in: one more than there are places, for whom another one goes.
    async fn room(&self) {
        loop {
            let left = self.left.notified();
            {
                let open = self.lock();
                if open.connections.len() <= self.max {
                    return;
                }
                open.end_one_at_rest();
            }
            // The time is for connections that come to rest. An error means that it has passed.
            drop(timeout(PAUSE, left).await);
        }
    }

    fn enter(self: &Arc<Self>) -> Place {
        let rests = Arc::new(AtomicBool::new(true));
        let mut open = self.lock();
        if open.connections.len() >= self.max {
            open.end_one_at_rest();
        }
        let number = open.next;
        open.next += 1;
        open.connections.insert(number, Connection { rests: Arc::clone(&rests), task: None });
        Place { places: Arc::clone(self), number, rests }
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock().expect("nothing panics under this lock")
    }
}

impl Open {
    /// Ends the oldest connection on which nothing is asked. Its place is free once its task is gone.
    fn end_one_at_rest(&self) {
        let mut at_rest = self.connections.values().filter(|connection| connection.rests.load(Ordering::Relaxed));
        if let Some(task) = at_rest.find_map(|connection| connection.task.as_ref()) {
            task.abort();
        }
    }
}

impl Place {
    /// Names the task that serves the connection, so that it can be ended.
    pub fn is_served_by(&self, task: AbortHandle) {
        if let Some(connection) = self.places.lock().connections.get_mut(&self.number) {
            connection.task = Some(task);
        }
    }

    /// Notes whether nothing is asked on the connection now.
    pub fn rests(&self, rests: bool) {
        self.rests.store(rests, Ordering::Relaxed);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.lock().connections.remove(&self.number);
        self.places.left.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    const SOON: Duration = Duration::from_secs(20);

    async fn open(places: usize) -> (Listener, SocketAddr) {
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = socket.local_addr().expect("bound");
        (Listener::new(vec![socket], places), address)
    }

    /// Accepts a client, and serves it until it is told to go.
    async fn accept(listener: &Listener) -> Arc<Place> {
        let (stream, _, place) = timeout(SOON, listener.accept()).await.expect("let in");
        let place = Arc::new(place);
        let serving = Arc::clone(&place);
        let task = tokio::spawn(async move {
            let _held = (stream, serving);
            std::future::pending::<()>().await;
        });
        place.is_served_by(task.abort_handle());
        place
    }

    #[tokio::test]
    async fn oldest_client_that_asks_nothing_goes_for_a_new_one() {
        let (listener, address) = open(2).await;
        let mut clients = Vec::new();
        for _ in 0..2 {
            clients.push(TcpStream::connect(address).await.expect("connected"));
            // The place is free again once the task alone had it.
            accept(&listener).await.rests(clients.len() == 2);
        }
        for expected in [1, 2] {
            clients.push(TcpStream::connect(address).await.expect("connected"));
            drop(accept(&listener).await);
            let ended = timeout(SOON, clients[expected].read(&mut [0])).await.expect("closed for the new one");
            assert!(!matches!(ended, Ok(1..)));
        }
        let asked = timeout(Duration::from_millis(20), clients[0].read(&mut [0])).await;
        assert!(asked.is_err(), "something is asked on the first connection");
    }

    #[tokio::test]
    async fn new_clients_wait_while_all_places_are_in_use() {
        let (listener, address) = open(1).await;
        let mut clients = Vec::new();
        for _ in 0..3 {
            clients.push(TcpStream::connect(address).await.expect("connected"));
        }
        let busy = accept(&listener).await;
        busy.rests(false);
        let one_more = accept(&listener).await;
        one_more.rests(false);
        assert!(timeout(PAUSE * 2, listener.accept()).await.is_err(), "there is no place");
        busy.rests(true);
        drop(busy);
        accept(&listener).await;
    }

    #[tokio::test]
    async fn all_addresses_of_a_name_lead_to_one_listener() {
        let sockets = [TcpListener::bind("127.0.0.1:0").await, TcpListener::bind("127.0.0.2:0").await];
        let sockets = sockets.map(|socket| socket.expect("a port"));
        let addresses = sockets.each_ref().map(|socket| socket.local_addr().expect("bound"));
        let listener = Listener::new(sockets.into(), 9);
        for address in addresses {
            let client = TcpStream::connect(address).await.expect("connected");
            let (_, from, _) = timeout(SOON, listener.accept()).await.expect("let in");
            assert_eq!(from, client.local_addr().expect("bound"));
        }
    }
}
