//! The API over real nodes, disks and sockets, in one process.

mod access;
mod admin;
mod anonymous_clients;
mod any_size;
mod applications;
mod audit;
mod blocking_work;
mod bootstrap;
mod cluster;
mod conflicts;
mod deletion;
mod demand;
mod events;
mod groups;
mod health;
mod http1;
mod isolation;
mod jobs;
mod join;
mod leases;
mod metrics;
mod middleware;
mod output;
mod pipelines;
mod reruns;
mod revalidation;
mod schedules;
mod scheduling_options;
mod scope;
mod search;
mod token_expiry;
mod workers;

use std::{sync::Arc, time::Duration};

use axum::http::{HeaderMap, Method, Request, StatusCode};
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use raftq_common::{clock::Clock, tls::TlsPorts};
use raftq_output::{OutputLimits, OutputStore};
use raftq_raft::{Exposure, InitialMember, LevelLimit, Node, NodeOptions, RaftOptions};
use raftq_types::{
    command::{Command, PolicyChange},
    ids::{JobId, LeaseId},
};
use serde_json::Value;
use tempfile::TempDir;
use tokio::{net::TcpListener, task::JoinHandle, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{BootstrapConfig, HttpConfig, LiveOutput, LocalPool, run};

const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Nodes with their API, and a client for it.
struct TestCluster {
    nodes: Vec<TestNode>,
    client: Client<HttpConnector, Full<Bytes>>,
    /// Pins the feature level of all nodes.
    level_max: LevelLimit,
    _directory: TempDir,
}

struct TestNode {
    api: String,
    node: Option<Node>,
    stop: CancellationToken,
    middleware: JoinHandle<()>,
}

/// An HTTP response.
#[derive(Debug)]
struct TestResponse {
    status: StatusCode,
    headers: HeaderMap,
    text: String,
}

impl TestResponse {
    fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {}", self.text))
    }

    fn code(&self) -> String {
        self.json()["error"]["code"].as_str().unwrap_or_else(|| panic!("no error: {}", self.text)).to_owned()
    }

    /// Asserts status 200 and returns the JSON body.
    fn ok(&self) -> Value {
        assert_eq!(self.status, StatusCode::OK, "{}", self.text);
        self.json()
    }

    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("plain headers"))
    }
}

impl TestCluster {
    async fn of(size: u64) -> Self {
        Self::beginning(size, BootstrapConfig::default()).await
    }

    async fn beginning(size: u64, beginning: BootstrapConfig) -> Self {
        let directory = TempDir::new().expect("a directory");
        let mut doors = Vec::new();
        let mut founders = Vec::new();
        for id in 1..=size {
            let api = listener().await;
            let peer = peer_listener().await;
            founders.push(InitialMember { id, api: address(&api), peer: address(&peer) });
            doors.push((api, peer));
        }
        let level_max = LevelLimit::default();
        let mut nodes = Vec::new();
        for (founder, (api, peer)) in founders.iter().zip(doors) {
            let options = NodeOptions {
                id: founder.id,
                data_dir: directory.path().join(founder.id.to_string()),
                api: founder.api.clone(),
                peer: founder.peer.clone(),
                founders: founders.clone(),
                exposure: Exposure::default(),
                tls: TlsPorts::default(),
                raft: RaftOptions::for_tests(),
                outputs: Arc::new(OutputStore::new(
                    directory.path().join(format!("{}/output", founder.id)),
                    OutputLimits::default(),
                )),
                level_max: level_max.clone(),
                clock: Clock::with_skew(0),
            };
            let node = Node::open(options).await.expect("opens");
            node.serve_peers(peer);
            let stop = CancellationToken::new();
            let deps = HttpConfig {
                node: node.clone(),
                pool: Box::new(NoPool),
                names: Vec::new(),
                tls: TlsPorts::default(),
                administrators: None,
                beginning: beginning.clone(),
                waiters: Arc::default(),
                test_clock: None,
            };
            let middleware = tokio::spawn(run(api, deps, stop.clone()));
            nodes.push(TestNode { api: founder.api.clone(), node: Some(node), stop, middleware });
        }
        let client = Client::builder(TokioExecutor::new()).build_http();
        Self { nodes, client, level_max, _directory: directory }
    }

    /// Forms the cluster through the API, and waits until every node is ready and has the newest feature level.
    async fn formed(size: u64) -> Self {
        Self::formed_at(size, raftq_raft::FeatureLevel::NEWEST).await
    }

    /// Like [`Self::formed`], for members that support no higher feature level than this one.
    async fn formed_at(size: u64, level: raftq_raft::FeatureLevel) -> Self {
        let stage = Self::of(size).await;
        stage.level_max.set((level != raftq_raft::FeatureLevel::NEWEST).then_some(level));
        let (formed, ()) = tokio::join!(stage.post(0, "/v1/cluster/init", ""), stage.give_settings());
        formed.ok();
        stage
            .until("ready", async || {
                let mut all = true;
                for at in 0..stage.nodes.len() {
                    all &= stage.get(at, "/readyz").await.status == StatusCode::OK;
                }
                all
            })
            .await;
        for node in stage.nodes.iter().filter_map(|member| member.node.as_ref()) {
            stage.until("the feature level", async || node.feature_level() == level).await;
        }
        stage
    }

    /// Proposes the initial settings. The leader's tasks normally do this, but they don't run in these tests.
    async fn give_settings(&self) {
        self.until("a leader", async || self.leader().is_some()).await;
        let node = self.nodes[self.leader().expect("there is a leader")].node.as_ref().expect("it leads");
        let command = Command::Policy(PolicyChange::default());
        let request = raftq_types::command::CommandRequest { principal: "test".into(), key: None, command };
        node.propose(request, Instant::now() + TEST_TIMEOUT).await.expect("it leads");
    }

    fn leader(&self) -> Option<usize> {
        self.nodes.iter().position(|running| running.node.as_ref().is_some_and(|node| node.leader_term().is_some()))
    }

    /// Returns a running node that is not the leader.
    fn follower(&self) -> usize {
        let leader = self.leader().expect("there is a leader");
        (0..self.nodes.len()).find(|at| *at != leader && self.nodes[*at].node.is_some()).expect("there is a follower")
    }

    async fn until(&self, what: &str, mut check: impl AsyncFnMut() -> bool) {
        let deadline = Instant::now() + TEST_TIMEOUT;
        while !check().await {
            assert!(Instant::now() < deadline, "{what} did not come about");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn get(&self, at: usize, path: &str) -> TestResponse {
        self.send(at, Method::GET, path, &[], "").await
    }

    async fn post(&self, at: usize, path: &str, body: &str) -> TestResponse {
        self.send(at, Method::POST, path, &[], body).await
    }

    async fn put(&self, at: usize, path: &str, body: &str) -> TestResponse {
        self.send(at, Method::PUT, path, &[], body).await
    }

    async fn send(&self, at: usize, method: Method, path: &str, headers: &[(&str, &str)], body: &str) -> TestResponse {
        let mut request = Request::builder().method(method).uri(format!("http://{}{path}", self.nodes[at].api));
        if !body.is_empty() && !headers.iter().any(|(name, _)| *name == "content-type") {
            request = request.header("content-type", "application/json");
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(Bytes::from(body.to_owned()))).expect("a request");
        let answer =
            tokio::time::timeout(TEST_TIMEOUT, self.client.request(request)).await.expect("in time").expect("answers");
        let (parts, body) = answer.into_parts();
        let body = body.collect().await.expect("a body").to_bytes();
        TestResponse { status: parts.status, headers: parts.headers, text: String::from_utf8_lossy(&body).into_owned() }
    }

    /// Submits one job to the leader and returns the job's ID.
    async fn submit(&self, spec: &str) -> u64 {
        let answer = self.post(self.leader().expect("there is a leader"), "/v1/jobs", spec).await.ok();
        answer["results"][0]["id"].as_u64().unwrap_or_else(|| panic!("{answer}"))
    }

    /// Stops a node without notifying the other nodes.
    async fn halt(&mut self, at: usize) {
        let running = &mut self.nodes[at];
        running.stop.cancel();
        (&mut running.middleware).await.expect("the listener ends");
        running.node.take().expect("runs").halt().await;
    }

    async fn end(mut self) {
        for at in 0..self.nodes.len() {
            if self.nodes[at].node.is_some() {
                self.halt(at).await;
            }
        }
    }
}

/// These nodes run no commands.
struct NoPool;

/// The job that this pool reports as interrupted, which shows that `finish_jobs` was called.
const INTERRUPTED: JobId = JobId(77);

impl LocalPool for NoPool {
    fn exposes_node_files(&self) -> bool {
        true
    }

    fn output(&self, _job: JobId, _lease: LeaseId) -> BoxFuture<'_, Option<LiveOutput>> {
        Box::pin(async { None })
    }

    fn drain(&self, _wait: Duration) -> BoxFuture<'_, Vec<JobId>> {
        Box::pin(async { vec![INTERRUPTED] })
    }

    fn interrupt(&self) -> BoxFuture<'_, Vec<JobId>> {
        self.drain(Duration::ZERO)
    }

    fn interruptions(&self) -> (Vec<JobId>, Duration) {
        (vec![INTERRUPTED], Duration::ZERO)
    }

    fn resume(&self) {}
}

async fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.expect("a port")
}

/// The host is unique to this process, so no other test can take the port while its node is stopped.
async fn peer_listener() -> TcpListener {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    TcpListener::bind((std::net::Ipv4Addr::new(127, high | 128, middle, low), 0)).await.expect("a port")
}

fn address(listener: &TcpListener) -> String {
    listener.local_addr().expect("bound").to_string()
}
