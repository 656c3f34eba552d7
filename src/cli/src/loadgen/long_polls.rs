//! Long polls that stay pending during a run: claims on an empty queue, and waits for jobs that never finish.
//!
//! Each request has a dedicated connection to the initial leader and is resent when it times out. The load starts only
//! after the node's metrics report that all of the requests are waiting.

use std::{io, time::Duration};

use hyper::Method;
use raftq_api::{
    JobId, WAIT_MS_MAX,
    endpoints::{Claim, Endpoint, ShowMetrics, WaitJob, WaitQuery},
};
use raftq_client::raw::{RawConnection, RawRequest};
use raftq_common::os::rlimit;
use tokio::{task::JoinSet, time::Instant};

use super::{error::LoadError, requests::RequestFactory, target::TargetCluster};

/// The pending requests. Dropping this value cancels them.
pub struct LongPolls {
    tasks: JoinSet<io::Result<()>>,
}

/// Higher than any job's version, so the request waits for a change.
const NEWEST_VERSION: u64 = (1 << 53) - 1;
/// How long to wait until all requests wait.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);
/// Descriptors that this process needs for everything else.
const RESERVED_DESCRIPTORS: u64 = 256;

/// One waiting request.
struct LongPoll {
    method: Method,
    path: String,
    body: Vec<u8>,
}

/// Fails if this process may not open that many connections.
pub fn check_open_files(connections: u64) -> Result<(), LoadError> {
    let allowed = rlimit::raise_limit();
    if connections > allowed.saturating_sub(RESERVED_DESCRIPTORS) {
        let problem = format!("{connections} connections are too many for {allowed} open files (`ulimit -n`)");
        return Err(LoadError::Invalid(problem));
    }
    Ok(())
}

impl LongPolls {
    /// Sends `claims` claims and one wait request per job, and returns once all of them are waiting.
    pub async fn start(
        target: &TargetCluster,
        requests: &RequestFactory,
        claims: u64,
        jobs: &[u64],
    ) -> Result<Self, LoadError> {
        let leader = target.leader();
        let mut waiting = Self { tasks: JoinSet::new() };
        let claim = requests.empty_queue_claim(WAIT_MS_MAX).to_string().into_bytes();
        let claims = (0..claims).map(|_| LongPoll::claim(claim.clone()));
        for request in claims.chain(jobs.iter().map(|id| LongPoll::wait_for(*id))) {
            // Connect sequentially, because the kernel's accept queue is short.
            let connection = RawConnection::handshake(target.open(&leader).await?).await?;
            waiting.tasks.spawn(repeat(connection, request));
        }
        waiting.wait_until_pending(target, &leader).await?;
        Ok(waiting)
    }

    async fn wait_until_pending(&mut self, target: &TargetCluster, leader: &str) -> Result<(), LoadError> {
        let count = self.tasks.len() as u64;
        let deadline = Instant::now() + START_TIMEOUT;
        while count > 0 && pending_count(target, leader).await? < count {
            self.check()?;
            if Instant::now() >= deadline {
                return Err(LoadError::TimedOut(format!("{count} requests should wait, and do not after a minute")));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Fails if any request has stopped waiting, which invalidates the run.
    pub fn check(&mut self) -> Result<(), LoadError> {
        match self.tasks.try_join_next() {
            None => Ok(()),
            Some(ended) => {
                let why = ended.map_or_else(|panic| panic.to_string(), |ended| format!("{:?}", ended.err()));
                Err(LoadError::Invalid(format!("a request that should have waited has ended: {why}")))
            }
        }
    }
}

impl LongPoll {
    fn claim(body: Vec<u8>) -> Self {
        Self { method: Method::POST, path: Claim.path(), body }
    }

    fn wait_for(job: u64) -> Self {
        let query = WaitQuery { since: Some(NEWEST_VERSION), timeout_ms: Some(WAIT_MS_MAX), ..WaitQuery::default() };
        let path = WaitJob(JobId(job)).path_and_query(&query);
        Self { method: Method::GET, path, body: Vec::new() }
    }
}

async fn repeat(connection: RawConnection, request: LongPoll) -> io::Result<()> {
    loop {
        let LongPoll { method, path, body } = &request;
        let request = RawRequest { method, path, key: None, local: false, timeout_ms: WAIT_MS_MAX, body };
        let response = connection.exchange(request).await?;
        if response.status >= 300 {
            let text = String::from_utf8_lossy(&response.body).into_owned();
            return Err(io::Error::other(format!("{}: {text}", response.status)));
        }
    }
}

/// The number of waiting requests, as the node counts them.
async fn pending_count(target: &TargetCluster, node: &str) -> Result<u64, LoadError> {
    let connection = RawConnection::handshake(target.open(node).await?).await?;
    let method = &Method::GET;
    let path = ShowMetrics::ROUTE.path;
    let request = RawRequest { method, path, key: None, local: true, timeout_ms: WAIT_MS_MAX, body: b"" };
    let metrics = String::from_utf8_lossy(&connection.exchange(request).await?.body).into_owned();
    let value = |name: &str| {
        let line = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.and_then(|value| value.parse::<u64>().ok()).unwrap_or(0)
    };
    Ok(value("raftq_waiting_claims") + value("raftq_waiting_for_jobs"))
}
