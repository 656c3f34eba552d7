//! A node that crashed or fell behind must not accept a request that the cluster already rejects.

use std::{
    fs,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use serde_json::json;

use crate::harness::{
    Call, Cluster, HttpResponse, Node, SETTLE, Session, SurvivingWrites, eventually, raftq_ok,
    tokens::create_admin_token,
};

struct Token {
    id: String,
    secret: String,
}

impl Token {
    fn parse(printed: &str) -> Self {
        let secret = printed.trim().to_owned();
        Self { id: secret.split('_').nth(1).expect("a token contains its ID").to_owned(), secret }
    }

    fn sign(&self, call: Call) -> Call {
        call.header("authorization", format!("Bearer {}", self.secret))
    }
}

/// Runs a command through the node's admin socket, which needs no token.
fn administer(cluster: &Cluster, node: &Node, arguments: &[&str]) -> String {
    let socket = format!("unix:{}", node.data_dir().join("admin.sock").display());
    raftq_ok(cluster, &[&["--server", &socket], arguments].concat()).stdout
}

/// Returns an administrator's token.
fn require_tokens(cluster: &Cluster, node: &Node) -> Token {
    let token = Token::parse(&fs::read_to_string(create_admin_token(cluster, node)).expect("the token was saved"));
    administer(cluster, node, &["auth", "require", "--same-user"]);
    token
}

fn local(path: &str) -> Call {
    Call::get(path).header("raftq-consistency", "local")
}

fn first_response(cluster: &Cluster, node: &Node, call: &Call) -> HttpResponse {
    let client = cluster.client_of(node);
    eventually("the node responds", SETTLE, || client.once(&node.api, call).ok())
}

#[test]
fn restart_after_kill_accepts_no_anonymous_submission() {
    let cluster = Cluster::of_one();
    let node = cluster.node(1);
    let token = require_tokens(&cluster, node);
    let batch = json!({"jobs": vec![json!({"queue": "q", "body": "x"}); 1_000]});
    for _ in 0..3 {
        cluster.client().call(token.sign(Call::post("/v1/jobs", &batch))).ok();
    }

    let is_over = AtomicBool::new(false);
    let statuses = thread::scope(|scope| {
        let anonymous = scope.spawn(|| {
            let client = cluster.client();
            let submit = Call::post("/v1/jobs", &json!({"queue": "q", "body": "y"}));
            let attempts = (0..100_000).take_while(|_| !is_over.load(Ordering::Relaxed));
            attempts.filter_map(|_| Some(client.once(&node.api, &submit).ok()?.status)).collect::<Vec<_>>()
        });
        for _ in 0..2 {
            node.kill();
            cluster.heal();
        }
        is_over.store(true, Ordering::Relaxed);
        anonymous.join().expect("the client does not panic")
    });

    assert!(!statuses.is_empty(), "the node never responded");
    assert!(statuses.iter().all(|status| *status == 401), "{statuses:?}");
}

#[test]
fn restart_alone_after_power_failure_rejects_anonymous_and_revoked_clients() {
    let cluster = Cluster::with_initial_faults(Node::forget_unsynced);
    let token = require_tokens(&cluster, cluster.leader());
    administer(&cluster, cluster.node(1), &["token", "create", "second", "--role", "admin"]);
    administer(&cluster, cluster.node(1), &["token", "revoke", &token.id]);
    for node in &cluster.nodes {
        eventually("the node rejects the token", SETTLE, || {
            (first_response(&cluster, node, &token.sign(local("/v1/jobs"))).status == 401).then_some(())
        });
    }

    cluster.kill_all();
    for node in &cluster.nodes {
        node.lose_power(SurvivingWrites::Nothing);
        node.start();
        let recover = Call::post("/v1/cluster/recover", &json!({"accept_data_loss": true}));
        for call in [local("/v1/jobs"), local("/v1/cluster/backup"), Call::get("/v1/cluster/backup"), recover] {
            first_response(&cluster, node, &call).assert_error(401, "unauthorized");
            first_response(&cluster, node, &token.sign(call)).assert_error(401, "unauthorized");
        }
        node.kill();
    }
}

/// The follower admits each request with the tokens that it knew before the partition, and then catches up.
#[test]
fn read_from_lagging_follower_is_authorized_against_the_current_state() {
    let cluster = Cluster::builder().wired().start();
    let leader = cluster.leader();
    let follower = cluster.followers()[0];
    let valid = Token::parse(&fs::read_to_string(create_admin_token(&cluster, leader)).expect("the token was saved"));
    let revoked = Token::parse(&administer(&cluster, leader, &["token", "create", "old", "--role", "admin"]));
    let session = Session::new(&cluster, "q");
    session.submit(&session.task(1));
    cluster.client_of(follower).get("/v1/jobs").ok();

    cluster.nodes.iter().filter(|node| node.id != follower.id).for_each(|node| cluster.wires.cut(node.id, follower.id));
    administer(&cluster, leader, &["auth", "require", "--same-user"]);
    administer(&cluster, leader, &["token", "revoke", &revoked.id]);

    let reads = ["/v1/jobs", "/v1/jobs/1", "/v1/cluster/backup"].into_iter().flat_map(|path| {
        let read = || Call::get(path).within(Duration::from_secs(30));
        [(read(), 401), (revoked.sign(read()), 401)]
    });
    let reads = reads.chain([(valid.sign(Call::get("/v1/jobs").within(Duration::from_secs(30))), 200)]);
    thread::scope(|scope| {
        for (call, expected) in reads {
            let client = cluster.client_of(follower);
            scope.spawn(move || {
                let definite = || client.once(&follower.api, &call).ok().filter(HttpResponse::is_definite);
                assert_eq!(eventually("the read completes", SETTLE, definite).status, expected);
            });
        }
        first_response(&cluster, follower, &local("/v1/jobs")).ok();
        cluster.wires.heal();
    });
}

#[test]
fn request_with_new_token_to_lagging_follower_must_be_retried() {
    let cluster = Cluster::builder().wired().start();
    let leader = cluster.leader();
    let follower = cluster.followers()[0];
    require_tokens(&cluster, leader);
    let status = |call: &Call| first_response(&cluster, follower, call).status;
    eventually("the follower requires tokens", SETTLE, || (status(&local("/v1/jobs")) == 401).then_some(()));

    cluster.nodes.iter().filter(|node| node.id != follower.id).for_each(|node| cluster.wires.cut(node.id, follower.id));
    let token = Token::parse(&administer(&cluster, leader, &["token", "create", "new", "--role", "read"]));
    let read = token.sign(local("/v1/jobs").header("raftq-timeout-ms", "500"));
    first_response(&cluster, follower, &read).assert_error(503, "no_leader");

    cluster.wires.heal();
    eventually("the follower accepts the token", SETTLE, || (status(&read) == 200).then_some(()));
}
