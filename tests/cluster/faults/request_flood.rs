//! A node in a cgroup of 1 GiB survives a thousand concurrent requests of the largest size, and serves small ones.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    runtime::Runtime,
    task::JoinSet,
};

use crate::harness::{Cluster, Fault, Node, Tier, eventually, metrics::metric, skip, within};

const LIMIT_BYTES: u64 = 1 << 30;
const CLIENTS: u64 = 1_000;
const VALUES_PER_BODY: usize = 17;
const VALUE_BYTES: usize = 900_000;
const TIMEOUT: Duration = Duration::from_secs(120);

/// A child of the test's own cgroup.
struct MemoryCgroup(PathBuf);

/// How a client treats its request.
#[derive(Clone, Copy)]
enum Manner {
    /// Sends the request, and repeats it once.
    Retry,
    /// Sends the first part of the body.
    StallSending,
    /// Reads the first byte of the response.
    StallReading,
}

impl MemoryCgroup {
    fn create() -> Option<Self> {
        let memberships = fs::read_to_string("/proc/self/cgroup").ok()?;
        [(":memory:/", "memory", "memory.limit_in_bytes"), ("0::/", "", "memory.max")].into_iter().find_map(
            |(marker, mount, limit_file)| {
                let (_, own) = memberships.lines().find_map(|line| line.split_once(marker))?;
                let path =
                    Path::new("/sys/fs/cgroup").join(mount).join(own).join(format!("test-{}", std::process::id()));
                let cgroup = fs::create_dir(&path).map(|()| Self(path)).ok()?;
                fs::write(cgroup.0.join(limit_file), LIMIT_BYTES.to_string()).ok().map(|()| cgroup)
            },
        )
    }
}

impl Drop for MemoryCgroup {
    fn drop(&mut self) {
        // The node's supervisor exits shortly after the node.
        within(TIMEOUT, || fs::remove_dir(&self.0).ok());
    }
}

fn request(method_and_path: &str, headers: &str, body: &str) -> Arc<[u8]> {
    let length = body.len();
    let head = format!("{method_and_path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n{headers}");
    format!("{head}raftq-timeout-ms: 2000\r\ncontent-length: {length}\r\n\r\n{body}").into_bytes().into()
}

/// A body whose list `name` repeats `item`, in which `VALUE` stands for a large value.
fn largest_body(name: &str, item: &str) -> String {
    let item = item.replace("VALUE", &"x".repeat(VALUE_BYTES));
    format!(r#"{{"{name}": [{}]}}"#, vec![item; VALUES_PER_BODY].join(","))
}

/// Returns the connection if it is to stay open. The node may close any connection of a flood.
async fn send(address: String, request: Arc<[u8]>, manner: Manner) -> Option<TcpStream> {
    let part = if matches!(manner, Manner::StallSending) { &request[..100_000] } else { &request[..] };
    let exchange = async || {
        let mut stream = TcpStream::connect(&address).await.ok()?;
        stream.write_all(part).await.ok()?;
        stream.read_u8().await.ok().map(|_| stream)
    };
    if matches!(manner, Manner::Retry) {
        exchange().await;
        exchange().await;
        return None;
    }
    exchange().await
}

/// Runs `meanwhile` once the clients have exhausted the node's budget.
fn flood(cluster: &Cluster, node: &Node, request: &Arc<[u8]>, manner: Manner, meanwhile: impl FnOnce()) {
    let shortages = || metric(cluster, node, "raftq_request_memory_shortages_total").expect("the node is running");
    let shortages_before = shortages();
    let runtime = Runtime::new().expect("a runtime can be created");
    let mut clients = JoinSet::new();
    for _ in 0..CLIENTS {
        clients.spawn_on(send(node.api.clone(), Arc::clone(request), manner), runtime.handle());
    }

    eventually("a shortage", TIMEOUT, || (shortages() > shortages_before).then_some(()));
    meanwhile();
    runtime.block_on(clients.join_all());
    assert!(node.is_running(), "{}", node.log());
}

#[test]
fn thousand_largest_requests_fit_in_a_cgroup() {
    let Some(cgroup) = MemoryCgroup::create() else {
        return skip(Tier::Release, "it cannot create a cgroup");
    };
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE).expect("Linux has this limit");
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max).expect("the soft limit can be raised");

    // Files in a tmpfs would count as the node's memory.
    let data = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory can be created");
    let mut cluster = Cluster::builder().nodes(1).pool_size(0).configure();
    cluster.enable_faults();
    let node = cluster.node(1);
    let procs = cgroup.0.join("cgroup.procs");
    node.set_shell_prelude(&format!("echo $$ >{procs:?}; export RAFTQ_DATA_DIR={:?}", data.path().join("node")));
    cluster.start_all();
    cluster.settle();
    assert_eq!(metric(&cluster, node, "raftq_memory_limit_bytes"), Some(LIMIT_BYTES));

    let client = cluster.client();
    let submit_small = || _ = client.post("/v1/jobs", &json!({ "kind": "x", "queue": "small" })).ok();
    let jobs = largest_body("jobs", r#"{"kind": "x", "args": "VALUE"}"#);
    client.post("/v1/jobs", &serde_json::from_str(&jobs).expect("JSON")).ok();

    let submission = request("POST /v1/jobs", "", &jobs);
    flood(&cluster, node, &submission, Manner::StallSending, submit_small);

    let list = request("GET /v1/jobs?fields=id,ops&limit=1", "", "");
    flood(&cluster, node, &list, Manner::StallReading, submit_small);

    let claim = r#"{"worker": {"id": "w"}, "queues": ["default"], "max": 100, "lease_ms": 600000}"#;
    let claim = request("POST /v1/claim", "idempotency-key: repeated\r\n", claim);
    flood(&cluster, node, &claim, Manner::StallReading, submit_small);

    node.fail(Fault::HungDisk);
    let results =
        largest_body("items", r#"{"job": 1, "lease": 99, "do": "finish", "outcome": "success", "result": "VALUE"}"#);
    flood(&cluster, node, &submission, Manner::Retry, || ());
    flood(&cluster, node, &request("POST /v1/leases", "", &results), Manner::Retry, || ());
    node.clear_fault(Fault::HungDisk);

    submit_small();
    let used = || metric(&cluster, node, "raftq_request_memory_bytes").expect("the node is running");
    eventually("the memory to be released", TIMEOUT, || (used() < 1 << 20).then_some(()));
}
