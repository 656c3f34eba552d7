//! Resolves host names.
//!
//! The C library blocks a thread for tens of seconds on an unresponsive name server. Each name therefore has at most
//! one lookup in flight, on a dedicated thread, and all callers share its result. If the lookup is slow or fails, the
//! last known addresses are used, because a member rarely moves, and never as a result of a name server outage.

use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, ToSocketAddrs},
    sync::{Arc, LazyLock},
    thread,
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use super::Authority;
use crate::sync::Mutex;

/// How long to wait for a lookup if earlier addresses are cached.
const CACHED_LOOKUP_TIMEOUT: Duration = Duration::from_millis(100);

static RESOLVER: LazyLock<Arc<Resolver>> =
    LazyLock::new(|| Resolver::new(|name| Ok(name.to_socket_addrs()?.collect())));

/// Resolves `host:port`. A numeric address needs no lookup.
///
/// # Errors
/// Returns an error if no address is cached and the lookup fails or does not complete by `end`.
pub async fn resolve(name: &str, end: Instant) -> io::Result<Vec<SocketAddr>> {
    match name.parse() {
        Ok(address) => Ok(vec![address]),
        Err(_) => RESOLVER.resolve(name, end).await,
    }
}

/// Starts a lookup, so that the node's addresses are cached before the first connection needs them.
pub fn resolve_in_background(node: &Authority) {
    if !node.is_socket() && node.as_str().parse::<SocketAddr>().is_err() {
        // The first connection repeats a lookup that could not start.
        let _ = RESOLVER.start_lookup(node.as_str());
    }
}

/// Returns how many addresses the node's name had at the last lookup, and at least 1.
pub fn address_count(node: &Authority) -> usize {
    RESOLVER.known.lock().get(node.as_str()).and_then(|entry| entry.last.as_ref()).map_or(1, Vec::len).max(1)
}

/// Makes `address` the last choice for future connections to the node.
pub fn demote_address(node: &Authority, address: SocketAddr) {
    RESOLVER.demote(node.as_str(), address);
}

type LookupFn = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

struct Resolver {
    lookup: Box<LookupFn>,
    known: Mutex<BTreeMap<String, CacheEntry>>,
}

#[derive(Default)]
struct CacheEntry {
    last: Option<Vec<SocketAddr>>,
    pending: Option<PendingLookup>,
    /// The addresses at which a request has failed, with the latest failure last.
    demoted: Vec<SocketAddr>,
}

/// A lookup in progress.
#[derive(Clone)]
struct PendingLookup {
    since: Instant,
    answer: watch::Receiver<Option<LookupResult>>,
}

type LookupResult = Result<Vec<SocketAddr>, Arc<io::Error>>;

impl Resolver {
    fn new(lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { lookup: Box::new(lookup), known: Mutex::default() })
    }

    async fn resolve(self: &Arc<Self>, name: &str, end: Instant) -> io::Result<Vec<SocketAddr>> {
        let (last, mut pending) = self.start_lookup(name)?;
        let until = if last.is_some() { end.min(pending.since + CACHED_LOOKUP_TIMEOUT) } else { end };
        let answer = match timeout_at(until, pending.answer.wait_for(Option::is_some)).await {
            Ok(Ok(answer)) => answer.clone().expect("the caller waited until there is an answer"),
            Ok(Err(_)) | Err(_) => {
                Err(Arc::new(io::Error::new(io::ErrorKind::TimedOut, "no response from any name server")))
            }
        };

        let mut found = match (answer, last) {
            (Ok(found), _) => found,
            (Err(_), Some(last)) => last,
            (Err(error), None) => return Err(io::Error::new(error.kind(), error.to_string())),
        };

        // `None` sorts first, so the addresses that have never failed keep their order at the front.
        if let Some(entry) = self.known.lock().get(name) {
            found.sort_by_key(|address| entry.demoted.iter().position(|demoted| demoted == address));
        }
        Ok(found)
    }

    fn demote(&self, name: &str, address: SocketAddr) {
        if let Some(CacheEntry { last: Some(current), demoted, .. }) = self.known.lock().get_mut(name) {
            demoted.retain(|other| *other != address && current.contains(other));
            demoted.push(address);
        }
    }

    /// Returns the last known addresses and the current lookup. Starts a lookup if none is in progress.
    fn start_lookup(self: &Arc<Self>, name: &str) -> io::Result<(Option<Vec<SocketAddr>>, PendingLookup)> {
        let mut known = self.known.lock();
        let known = known.entry(name.to_owned()).or_default();
        // A lookup that has panicked never completes, so it must be replaced.
        if let Some(pending) = known.pending.as_ref().filter(|pending| pending.answer.has_changed().is_ok()) {
            return Ok((known.last.clone(), pending.clone()));
        }

        let (sender, answer) = watch::channel(None);
        let this = Arc::clone(self);
        let hostname = name.to_owned();
        let run_lookup = move || {
            let answer = (this.lookup)(&hostname).map_err(Arc::new);
            this.finish_lookup(&hostname, &answer);
            sender.send_replace(Some(answer));
        };
        thread::Builder::new().name("look-up".into()).spawn(run_lookup)?;

        let pending = PendingLookup { since: Instant::now(), answer };
        known.pending = Some(pending.clone());
        Ok((known.last.clone(), pending))
    }

    fn finish_lookup(&self, name: &str, answer: &LookupResult) {
        if let Some(known) = self.known.lock().get_mut(name) {
            known.pending = None;
            if let Ok(found) = answer {
                known.last = Some(found.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        atomic::{AtomicUsize, Ordering},
        mpsc,
    };

    use super::*;

    fn address(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    /// A resolver that returns scripted results. Each lookup blocks until the test sends its result.
    fn scripted() -> (Arc<Resolver>, mpsc::Sender<io::Result<Vec<SocketAddr>>>, Arc<AtomicUsize>) {
        let (say, answers) = mpsc::channel::<io::Result<Vec<SocketAddr>>>();
        let answers = Mutex::new(answers);
        let lookup_count = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&lookup_count);
        let names = Resolver::new(move |_| {
            count.fetch_add(1, Ordering::SeqCst);
            answers.lock().recv().expect("the test says something")
        });
        (names, say, lookup_count)
    }

    fn soon() -> Instant {
        Instant::now() + Duration::from_secs(20)
    }

    #[tokio::test]
    async fn unresponsive_resolver_is_queried_once_and_cache_is_used() {
        let (names, say, lookup_count) = scripted();

        say.send(Ok(vec![address(1)])).unwrap();
        assert_eq!(names.resolve("node:1", soon()).await.unwrap(), [address(1)]);

        for _ in 0..50 {
            assert_eq!(names.resolve("node:1", soon()).await.expect("as before"), [address(1)]);
        }
        assert_eq!(lookup_count.load(Ordering::SeqCst), 2, "one look-up at a time");

        say.send(Ok(vec![address(2)])).expect("it answers at last");
        say.send(Err(io::Error::other("broken"))).expect("and fails then");
        while names.known.lock()["node:1"].last != Some(vec![address(2)]) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(names.resolve("node:1", soon()).await.expect("the newest"), [address(2)]);
    }

    #[tokio::test]
    async fn unknown_name_returns_system_error() {
        let (names, say, _) = scripted();
        say.send(Err(io::Error::other("Name or service not known"))).unwrap();
        let error = names.resolve("nowhere:1", soon()).await.unwrap_err();
        assert_eq!(error.to_string(), "Name or service not known");
        let error = names.resolve("nowhere:1", Instant::now()).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        say.send(Ok(Vec::new())).expect("the thread ends");
    }
}
