//! The API over real nodes, disks and sockets, in one process.
//!
//! A single node starts in about a quarter of a second, so most behaviors have their own test. A test that needs three
//! nodes or thousands of jobs shares them between several phases instead.

mod access;
mod admin;
mod anonymous_clients;
mod any_size;
mod applications;
mod audit;
mod authentication;
mod blocking_work;
mod bootstrap;
mod bulk;
mod cluster;
mod conflicts;
mod deletion;
mod demand;
mod events;
mod generated_grants;
mod grants;
mod groups;
mod health;
mod helpers;
mod http1;
mod isolation;
mod job_credentials;
mod jobs;
mod join;
mod large_jobs;
mod leases;
mod list_waits;
mod memory_budget;
mod metrics;
mod middleware;
mod other_work;
mod outbox;
mod outcomes;
mod output;
mod output_upload;
mod pipelines;
mod reruns;
mod revalidation;
mod schedules;
mod scheduling_options;
mod scope;
mod search;
mod token_expiry;
mod token_states;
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
use raftq_raft::{Exposure, FeatureLevel, InitialMember, LevelLimit, Node, NodeOptions, RaftOptions};
use raftq_types::{
    command::{Command, CommandRequest, PolicyChange},
    ids::{JobId, LeaseId},
};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{net::TcpListener, task::JoinHandle, time::Instant};
use tokio_util::sync::CancellationToken;

use self::helpers::{
    ExpectJson, SecuredCluster, assert_contains, assert_lacks, bearer, connect_as_remote_client, event_types,
    final_failure, read_response, read_to_close, success, token_request,
};
use super::{BootstrapConfig, HttpConfig, LiveOutput, LocalPool, run};
use crate::waiters::Waiters;

const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Nodes with their API, and a client for it. Methods address a node by its index `at`, which is its ID minus one.
pub struct TestCluster {
    nodes: Vec<TestNode>,
    client: Client<HttpConnector, Full<Bytes>>,
    _directory: TempDir,
}

struct TestNode {
    api: String,
    node: Option<Node>,
    stop: CancellationToken,
    server: JoinHandle<()>,
    waiters: Arc<Waiters>,
}

/// An HTTP response.
#[derive(Debug)]
pub struct TestResponse {
    /// The request's method and path, for failure messages.
    request: String,
    status: StatusCode,
    headers: HeaderMap,
    text: String,
}

impl TestCluster {
    /// Starts nodes that have not formed a cluster yet.
    async fn pristine(size: u64) -> Self {
        Self::pristine_with(size, BootstrapConfig::default()).await
    }

    async fn pristine_with(size: u64, bootstrap: BootstrapConfig) -> Self {
        let directory = TempDir::new().unwrap();

        // Every node needs the addresses of all founders, so the ports are bound first.
        let mut listeners = Vec::new();
        let mut founders = Vec::new();
        for id in 1..=size {
            let api = listener().await;
            let peer = peer_listener().await;
            founders.push(InitialMember { id, api: address(&api), peer: address(&peer) });
            listeners.push((api, peer));
        }

        let mut nodes = Vec::new();
        for (founder, (api, peer)) in founders.iter().zip(listeners) {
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
                level_max: LevelLimit::default(),
                clock: Clock::with_skew(0),
            };

            let node = Node::open(options).await.unwrap();
            node.serve_peers(peer);

            let stop = CancellationToken::new();
            let waiters = Arc::<Waiters>::default();
            let config = HttpConfig {
                node: node.clone(),
                pool: Box::new(NoPool),
                names: Vec::new(),
                tls: TlsPorts::default(),
                administrators: None,
                beginning: bootstrap.clone(),
                waiters: Arc::clone(&waiters),
                test_clock: None,
            };
            let server = tokio::spawn(run(api, config, stop.clone()));
            nodes.push(TestNode { api: founder.api.clone(), node: Some(node), stop, server, waiters });
        }

        let client = Client::builder(TokioExecutor::new()).build_http();
        Self { nodes, client, _directory: directory }
    }

    /// Forms the cluster through the API, and waits until every node is ready and has the newest feature level.
    async fn formed(size: u64) -> Self {
        let cluster = Self::pristine(size).await;

        let (response, ()) = tokio::join!(cluster.post(0, "/v1/cluster/init", ""), cluster.propose_initial_settings());
        response.ok();

        cluster.until("every node to be ready", async || cluster.is_ready().await).await;
        for at in 0..cluster.nodes.len() {
            cluster.until("the feature level", async || cluster.node(at).feature_level() == FeatureLevel::NEWEST).await;
        }
        cluster
    }

    async fn is_ready(&self) -> bool {
        let mut is_ready = true;
        for at in 0..self.nodes.len() {
            is_ready &= self.get(at, "/readyz").await.status == StatusCode::OK;
        }
        is_ready
    }

    /// The leader's tasks normally do this, but they don't run in these tests.
    async fn propose_initial_settings(&self) {
        self.until("a leader", async || self.find_leader().is_some()).await;
        self.propose(Command::Policy(PolicyChange::default())).await;
    }

    /// Proposes a command on the leader, without the API.
    async fn propose(&self, command: Command) {
        let request = CommandRequest { principal: "test".into(), key: None, command };
        self.node(self.leader()).propose(request, Instant::now() + TEST_TIMEOUT).await.expect("the node is the leader");
    }

    fn node(&self, at: usize) -> &Node {
        self.nodes[at].node.as_ref().expect("the node is running")
    }

    fn find_leader(&self) -> Option<usize> {
        self.nodes.iter().position(|member| member.node.as_ref().is_some_and(|node| node.leader_term().is_some()))
    }

    fn leader(&self) -> usize {
        self.find_leader().expect("there is a leader")
    }

    /// Returns a running node that is not the leader.
    fn follower(&self) -> usize {
        let leader = self.leader();
        (0..self.nodes.len()).find(|at| *at != leader && self.nodes[*at].node.is_some()).expect("there is a follower")
    }

    /// Polls until `check` returns true. `condition` completes the phrase "waiting for".
    async fn until(&self, condition: &str, mut check: impl AsyncFnMut() -> bool) {
        let deadline = Instant::now() + TEST_TIMEOUT;
        while !check().await {
            assert!(Instant::now() < deadline, "timed out waiting for {condition}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until the node exports this sample, such as `raftq_waiting_claims 1`.
    async fn wait_for_metric(&self, at: usize, sample: &str) {
        let line = format!("{sample}\n");
        self.until(sample, async || self.get(at, "/metrics").await.text.contains(&line)).await;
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

    async fn patch(&self, at: usize, path: &str, body: &str) -> TestResponse {
        self.send(at, Method::PATCH, path, &[], body).await
    }

    async fn delete(&self, at: usize, path: &str) -> TestResponse {
        self.send(at, Method::DELETE, path, &[], "").await
    }

    async fn send(&self, at: usize, method: Method, path: &str, headers: &[(&str, &str)], body: &str) -> TestResponse {
        let description = format!("{method} {path}");
        let mut request = Request::builder().method(method).uri(format!("http://{}{path}", self.nodes[at].api));
        if !body.is_empty() && !headers.iter().any(|(name, _)| *name == "content-type") {
            request = request.header("content-type", "application/json");
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(Bytes::from(body.to_owned()))).expect("the request is valid");

        let response = tokio::time::timeout(TEST_TIMEOUT, self.client.request(request)).await;
        let (parts, body) = response.expect("the response is in time").expect("the node responds").into_parts();
        let body = body.collect().await.expect("the body is complete").to_bytes();

        let text = String::from_utf8_lossy(&body).into_owned();
        TestResponse { request: description, status: parts.status, headers: parts.headers, text }
    }

    /// Submits one job to the leader and returns the job's ID.
    async fn submit(&self, spec: &str) -> u64 {
        self.post(self.leader(), "/v1/jobs", spec).await.ok()["results"].ids()[0]
    }

    /// Stops a node without notifying the other nodes.
    async fn halt(&mut self, at: usize) {
        let member = &mut self.nodes[at];
        member.stop.cancel();
        (&mut member.server).await.expect("the server stops without a panic");
        member.node.take().expect("the node is running").halt().await;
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
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

/// The host is unique to this process, so no other test can take the port while its node is stopped.
async fn peer_listener() -> TcpListener {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    TcpListener::bind((std::net::Ipv4Addr::new(127, high | 128, middle, low), 0)).await.unwrap()
}

fn address(listener: &TcpListener) -> String {
    listener.local_addr().unwrap().to_string()
}
