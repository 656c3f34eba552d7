//! Tests both manual procedures: creating a secure cluster and securing a running cluster.

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    process::Command,
    sync::{Arc, Mutex},
};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::harness::{
    Call, Cli, Cluster, Load, Node, Process, SETTLE,
    docs::security_procedure::{NEW_CLUSTER, Operator, RUNNING_CLUSTER, Step, as_name, steps},
    eventually,
    tls::{ca_file, start_tls_cluster},
};

#[test]
fn new_secure_cluster_requires_tls_and_tokens() {
    let cluster = Cluster::builder().configure();
    let mut operator = Operator::new(&cluster);
    let steps = steps(NEW_CLUSTER);
    assert_eq!(steps.len(), 7);
    steps.iter().for_each(|step| operator.follow(step));
    let jobs = operator.run("raftq list --json -o status,submitted_by,worker");
    assert!(jobs.contains("\"success\""), "{jobs}");
    assert!(jobs.contains("\"ci\""), "{jobs}");

    let node = cluster.node(1);
    let refused = cluster.client_of(node).once(&node.api, &Call::get("/v1/cluster")).expect("an answer in clear");
    refused.assert_error(426, "tls_required");
    let ca = ca_file(&cluster);
    let peer_ca = cluster.directory().join("ca/peer-ca.pem");
    for (flags, code, expected) in [
        (vec!["--ca", ca.to_str().unwrap()], 4, "this cluster requires a token"),
        (vec!["--ca", peer_ca.to_str().unwrap()], 3, "specify the CA of the nodes with --ca"),
        (vec![], 3, "this port requires TLS"),
    ] {
        let arguments = [&flags[..], &["--timeout", "2s", "submit", "-q", "build", "--", "true"]].concat();
        let (ended, printed) = Process::stderr(&cluster, &arguments);
        assert_eq!(ended, Some(code), "{flags:?}: {ended:?} {printed}");
        assert!(printed.contains(expected), "{flags:?}: {ended:?} {printed}");
    }
}

/// The IDs of all acknowledged jobs.
type Acknowledged = Arc<Mutex<BTreeSet<u64>>>;

/// A simulated user who submits jobs sequentially, each with the user's current environment.
struct User {
    environment: Arc<Mutex<Vec<(&'static str, String)>>>,
    work: Load,
}

impl User {
    fn start(cluster: &Cluster, acknowledged: &Acknowledged, flags: &'static [&'static str]) -> Self {
        let environment = Arc::<Mutex<Vec<(&'static str, String)>>>::default();
        let known = Arc::clone(&environment);
        let servers = cluster.servers();
        let acknowledged = Arc::clone(acknowledged);
        let work = Load::start(move || {
            let environment = known.lock().expect("no holder of this lock panics").clone();
            let arguments =
                [&["--timeout", "60s", "submit", "-q", "build", "--cwd", "/"], flags, &["--", "true"]].concat();
            let printed = Cli::new(&arguments).servers(&servers.join(",")).envs(&environment).run_ok().stdout;
            let id = printed.lines().next().and_then(|line| line.parse().ok()).expect("the id comes first");
            acknowledged.lock().expect("no holder of this lock panics").insert(id);
        });
        Self { environment, work }
    }

    fn gets(&self, name: &'static str, file: PathBuf) {
        self.environment.lock().expect("no holder of this lock panics").push((name, file.display().to_string()));
        self.work.wait_for_progress();
    }
}

/// The clients of a cluster that is being secured. They start without TLS and tokens.
struct Crowd {
    acknowledged: Acknowledged,
    /// A program without TLS support, which is stopped before TLS becomes mandatory.
    script: Load,
    /// Submits jobs without waiting.
    ann: User,
    /// Waits for each job.
    bob: User,
    worker: Process,
}

impl Crowd {
    fn start(cluster: &Cluster) -> Self {
        let acknowledged = Acknowledged::default();
        let client = cluster.client();
        let ids = Arc::clone(&acknowledged);
        let job = json!({ "queue": "build", "ops": [{ "shell": "true", "cwd": "/" }] });

        // The script waits for each job, because a backlog of its jobs would delay the other clients.
        let script = Load::start(move || {
            let id = client.post("/v1/jobs", &job).ok()["results"][0]["id"].as_u64().expect("the job was accepted");
            ids.lock().expect("no holder of this lock panics").insert(id);
            let mut job = client.get(&format!("/v1/jobs/{id}")).ok();
            while job["status"] != "success" {
                let change = format!("/v1/jobs/{id}/wait?since={}&timeout_ms=5000", job["version"]);
                client.get(&change).ok();
                job = client.get(&format!("/v1/jobs/{id}")).ok();
            }
        });

        let worker = Process::start(cluster, "plain-worker", &["worker", "--queue", "build"]);
        let ann = User::start(cluster, &acknowledged, &[]);
        let bob = User::start(cluster, &acknowledged, &["--wait"]);
        Self { acknowledged, script, ann, bob, worker }
    }

    fn wait_for_progress(&self) {
        [&self.script, &self.ann.work, &self.bob.work].into_iter().for_each(Load::wait_for_progress);
    }

    /// Migrates the clients to TLS and tokens at different times, and kills the leader during the migration.
    fn moves(self, operator: &mut Operator, cluster: &Cluster, start_worker: &Step) -> (Acknowledged, [User; 2]) {
        let token = || cluster.directory().join("ci-token");
        self.ann.gets("RAFTQ_CA", ca_file(cluster));
        operator.follow(start_worker);
        assert_eq!(self.worker.end_with(Signal::SIGTERM, SETTLE), Some(0));

        self.bob.work.wait_for_progress();
        let dead = cluster.kill_leader();
        self.ann.work.wait_for_progress();
        cluster.node(dead).start_with(&[]);
        cluster.settle();

        self.ann.gets("RAFTQ_TOKEN_FILE", token());
        self.bob.gets("RAFTQ_CA", ca_file(cluster));
        self.bob.gets("RAFTQ_TOKEN_FILE", token());
        self.script.end();
        (self.acknowledged, [self.ann, self.bob])
    }
}

/// Debian 12's nginx and clients with an old OpenSSL support only TLS 1.2.
#[test]
fn tls_1_2_works_on_client_port_but_not_on_peer_port() {
    let cluster = start_tls_cluster();
    let node = cluster.node(1);
    let ca = ca_file(&cluster);
    let handshake = |address: &str, version: &str| {
        let url = format!("https://{address}/healthz");
        let output = Command::new("curl").args(["--silent", "--tls-max", version, &url, "--cacert"]).arg(&ca).output();
        output.expect("curl is installed").status.code()
    };

    assert_eq!(handshake(&node.api, "1.2"), Some(0));
    assert_eq!(handshake(&node.api, "1.3"), Some(0));
    assert_eq!(handshake(&node.peer, "1.2"), Some(35), "no TLS connection comes about");

    cluster
        .client_of(node)
        .once(&node.api, &Call::get("/v1/cluster"))
        .expect("an answer in clear")
        .assert_error(426, "tls_required");
}

#[test]
fn half_closed_tls_client_receives_response_without_waiting() {
    let cluster = start_tls_cluster();
    let status_line = |node: &Node| {
        let mut python = Command::new("python3");
        let output = python.args(["-c", include_str!("half_close.py"), &node.api]).arg(ca_file(&cluster)).output();
        let output = output.expect("python3 is installed");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    };
    // The followers redirect to the leader.
    eventually("the leader responds", SETTLE, || {
        cluster.nodes.iter().find(|node| status_line(node) == "HTTP/1.1 200 OK")
    });
}

/// Starts a cluster that appears to be reachable from other machines and has `insecure = true`.
fn start_insecure() -> Cluster {
    let cluster = Cluster::builder().pool_size(0).configure();
    for node in &cluster.nodes {
        let text = fs::read_to_string(node.config_path()).expect("the file was written");
        let text = cluster.nodes.iter().fold(text, |text, member| text.replace(&member.peer, &as_name(&member.peer)));
        fs::write(node.config_path(), format!("insecure = true\n{text}")).expect("the file is writable");
    }
    cluster.start_all();
    cluster.settle();
    cluster
}

#[test]
fn running_cluster_becomes_secure_without_a_failed_request() {
    let cluster = start_insecure();
    let new = steps(NEW_CLUSTER);
    let steps = steps(RUNNING_CLUSTER);
    assert_eq!(steps.len(), 7);
    let mut operator = Operator::new(&cluster);
    assert!(operator.run("raftq cluster status").contains("set up TLS and tokens"));
    let crowd = Crowd::start(&cluster);
    crowd.wait_for_progress();
    let account = nix::unistd::User::from_uid(nix::unistd::geteuid()).expect("looked up").unwrap().name;
    assert!(operator.run("raftq list --json -o submitted_by").contains(&format!("\"{account}\"")));

    assert!(steps[0].text.contains("steps 1 and 2 of the [manual setup]"));
    new[..2].iter().for_each(|step| operator.follow(step));
    operator.follow(&steps[1]);
    eventually("no node is reached without TLS by another", SETTLE * 4, || {
        (!operator.run("raftq cluster status").contains("other nodes connect to node")).then_some(())
    });
    operator.follow(&steps[2]);
    crowd.wait_for_progress();

    assert!(steps[3].text.contains("as in step 5 of the manual setup, but without `cluster init`"));
    operator.follow(&new[4].without("raftq cluster init"));
    operator.follow(&steps[3]);
    eventually("those without TLS and without a token are listed", SETTLE, || {
        let reports = [operator.run("raftq cluster status"), operator.run("raftq auth")];
        (reports[0].contains("clients connect to node") && reports[1].contains("no_token")).then_some(())
    });
    let (acknowledged, users) = crowd.moves(&mut operator, &cluster, &new[5]);

    operator.follow(&steps[5]);
    wait_until_plain_requests_get(426, &cluster);
    operator.follow(&steps[6]);
    let authority = ca_file(&cluster);
    let untrusted = ["--ca", authority.to_str().unwrap(), "list"];
    eventually("strangers are refused", SETTLE, || (Process::stderr(&cluster, &untrusted).0 == Some(4)).then_some(()));
    users.iter().for_each(|user| user.work.wait_for_progress());
    let status = operator.run("raftq cluster status");
    assert!(["anyone who can connect", "without TLS"].iter().all(|no| !status.contains(no)), "{status}");

    // Roll back the migration.
    operator.run("raftq auth off");
    operator.set("api_mode", "require", "optional");
    wait_until_plain_requests_get(200, &cluster);
    users.iter().for_each(|user| user.work.wait_for_progress());
    users.into_iter().for_each(|user| user.work.end());
    all_are_done(&operator, &acknowledged.lock().expect("no holder of this lock panics"));
}

fn wait_until_plain_requests_get(status: u16, cluster: &Cluster) {
    let client = cluster.client();
    eventually(&format!("plain requests get {status}"), SETTLE, || {
        let is_so =
            |api: &String| client.once(api, &Call::get("/healthz")).is_ok_and(|response| response.status == status);
        cluster.servers().iter().all(is_so).then_some(())
    });
}

/// Checks that every acknowledged job has succeeded and that no other jobs exist.
fn all_are_done(operator: &Operator, acknowledged: &BTreeSet<u64>) {
    let jobs = eventually("all jobs have succeeded", SETTLE, || {
        let listed = operator.run("raftq list --json --limit 100000 -o id,status 2>/dev/null");
        let listed: Value = serde_json::from_str(&listed).expect("the text is JSON");
        let jobs = listed["jobs"].as_array().expect("a list").clone();
        jobs.iter().all(|job| job["status"] == "success").then_some(jobs)
    });
    let ids: BTreeSet<u64> = jobs.iter().filter_map(|job| job["id"].as_u64()).collect();
    assert_eq!(&ids, acknowledged);
}
