//! Tests of which local users a node admits. Most need root, to connect as other users.

use std::{
    fs,
    io::{Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    thread,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::{Pid, User, setfsuid},
};
use serde_json::{Value, json};

use crate::harness::{
    Cluster, Process, SETTLE, eventually, skip_unless_root,
    tokens::{create_admin_token, save_token, with_token},
};

const SUBMISSION: &str =
    "POST /v1/jobs HTTP/1.0\r\ncontent-type: application/json\r\ncontent-length: 11\r\n\r\n{\"sleep\":0}";

/// Opens a connection that belongs to `user`. A socket gets the file system user ID of the thread that creates it.
fn connect_as(user: &str, address: &str) -> TcpStream {
    let uid = User::from_name(user).expect("looked up").expect("known everywhere").uid;
    let connect = || {
        setfsuid(uid);
        TcpStream::connect(address).expect("the address accepts connections")
    };
    let stream = thread::scope(|scope| scope.spawn(connect).join().expect("no panic"));
    stream.set_read_timeout(Some(SETTLE)).expect("the timeout can be set");
    stream
}

/// Sends a request, closes the sending side and returns the whole response.
fn exchange(mut stream: TcpStream, request: &str) -> String {
    // A server that rejects the connection can close it at any point.
    drop(stream.write_all(request.as_bytes()).and_then(|()| stream.shutdown(Shutdown::Write)));
    let mut response = Vec::new();
    drop(stream.read_to_end(&mut response));
    String::from_utf8_lossy(&response).into_owned()
}

fn get_as(user: &str, cluster: &Cluster, path: &str) -> String {
    exchange(connect_as(user, &cluster.node(1).api), &format!("GET {path} HTTP/1.0\r\n\r\n"))
}

fn status_code(response: &str) -> &str {
    response.split(' ').nth(1).unwrap_or_default()
}

fn cluster_admitting(users: &str) -> Cluster {
    let cluster = Cluster::builder().nodes(1).configure();
    cluster.node(1).start_with(&["--init-if-new", "--local-users", users]);
    cluster.settle();
    cluster
}

/// Starts node 1 without a configuration file, and returns the process and its greeting.
fn start_without_file(cluster: &Cluster, name: &str) -> (Process, String) {
    let node = cluster.node(1);
    let data_dir = node.data_dir().display().to_string();
    let arguments = ["node", "--data-dir", &data_dir, "--api", &node.api, "--peer", &node.peer, "--profile", "test"];
    let process = Process::start_with(cluster, name, &[("RAFTQ_TEST_UNKNOWN_TO_ALL", "yes")], &arguments);
    let greeting = eventually("the node greets", SETTLE, || {
        fs::read_to_string(cluster.directory().join(format!("{name}.log"))).ok().filter(|log| log.contains("Ctrl-C"))
    });
    (process, greeting)
}

#[test]
fn new_node_without_file_rejects_other_users_after_every_start() {
    if skip_unless_root() {
        return;
    }

    let cluster = Cluster::builder().nodes(1).configure();
    for name in ["first", "second"] {
        let (node, greeting) = start_without_file(&cluster, name);
        assert!(!greeting.contains("Warning"), "{greeting}");

        let rejected = exchange(connect_as("nobody", &cluster.node(1).api), SUBMISSION);
        assert_eq!(status_code(&rejected), "403", "{rejected}");
        assert!(rejected.contains("--local-users group:NAME"), "{rejected}");

        for (path, code) in [("/", "403"), ("/metrics", "403"), ("/healthz", "200"), ("/readyz", "200")] {
            assert_eq!(status_code(&get_as("nobody", &cluster, path)), code, "{path}");
        }
        assert_eq!(status_code(&exchange(connect_as("root", &cluster.node(1).api), SUBMISSION)), "200");
        assert_eq!(node.end_with(Signal::SIGKILL, SETTLE), None);
    }
}

#[test]
fn request_of_client_that_closed_before_accept_is_not_attributed_to_root() {
    if skip_unless_root() {
        return;
    }

    let cluster = cluster_admitting("owner");
    let node = cluster.node(1);

    node.pause();
    connect_as("nobody", &node.api).write_all(SUBMISSION.as_bytes()).unwrap();
    node.resume();

    eventually("the request is rejected", SETTLE, || {
        cluster.client().get("/metrics").text.contains("=\"403\"").then_some(())
    });
    assert_eq!(cluster.client().get("/v1/jobs").ok()["jobs"], json!([]));
}

#[test]
fn group_or_everyone_admits_other_users() {
    if skip_unless_root() {
        return;
    }
    for (users, daemon, nobody) in [("group:daemon", "200", "403"), ("everyone", "200", "200")] {
        let cluster = cluster_admitting(users);
        assert_eq!(status_code(&get_as("daemon", &cluster, "/v1/jobs")), daemon, "{users}");
        let response = get_as("nobody", &cluster, "/v1/jobs");
        assert_eq!(status_code(&response), nobody, "{users}");
        assert_eq!(response.contains("usermod -aG daemon"), nobody == "403", "{response}");
        assert_eq!(cluster.client().get("/v1/health").ok()["notes"], json!([]));
    }
}

#[test]
fn invalid_setting_or_unknown_group_prevents_start() {
    let cluster = Cluster::builder().nodes(1).configure();
    let node = cluster.node(1);
    for (users, code, message) in
        [("lab", 2, "invalid local_users 'lab'"), ("group:no-such", 1, "'no-such' does not exist")]
    {
        node.start_with(&["--local-users", users]);
        assert_eq!(node.wait_exit(SETTLE).code(), Some(code));
        assert!(node.log().contains(message), "{}", node.log());
    }
}

#[test]
fn reload_reports_that_a_changed_setting_needs_a_restart() {
    let cluster = Cluster::of_one();
    let node = cluster.node(1);
    let file = node.config_path();
    let settings = fs::read_to_string(&file).expect("the node has a file");
    fs::write(&file, format!("local_users = \"owner\"\n{settings}")).unwrap();
    kill(Pid::from_raw(node.pid().expect("it runs") as i32), Signal::SIGHUP).expect("it runs");
    eventually("the node asks for a restart", SETTLE, || node.log().contains("local_users was changed").then_some(()));
}

#[test]
fn token_admits_other_user_only_while_required_and_never_to_peer_port() {
    if skip_unless_root() {
        return;
    }
    let mut cluster = cluster_admitting("owner");
    let ops = create_admin_token(&cluster, cluster.node(1));
    let token = fs::read_to_string(&ops).expect("the file exists");
    let request = format!("GET /v1/jobs HTTP/1.0\r\nauthorization: Bearer {}\r\n\r\n", token.trim());
    let api = cluster.node(1).api.clone();
    assert_eq!(status_code(&exchange(connect_as("nobody", &api), &request)), "403");

    assert_eq!(with_token(&cluster, &ops, &["auth", "require", "--same-user"]).0, Some(0));
    assert_eq!(status_code(&exchange(connect_as("nobody", &api), &request)), "200");
    assert_eq!(status_code(&get_as("nobody", &cluster, "/v1/jobs")), "401");

    // Relay the leader's requests to a new private node through a connection of another user.
    cluster.configure_new_node(2).start_with(&["--local-users", "owner"]);
    cluster.status(cluster.node(2));
    let relay = relay_as("nobody", cluster.node(2).peer.clone());
    let (_, report) = with_token(&cluster, &ops, &["--json", "cluster", "add", "2", "--api", &api, "--peer", &relay]);
    eventually("the node logs the rejection", SETTLE, || {
        cluster.node(2).log().contains("is not admitted").then_some(())
    });
    assert_eq!(cluster.status(cluster.node(2))["cluster"], Value::Null, "{report}");

    let open = connect_as("nobody", &api);
    assert_eq!(with_token(&cluster, &ops, &["auth", "off"]).0, Some(0));
    assert_eq!(status_code(&exchange(open, &request)), "403");
}

/// Returns an address whose connections reach `target` as `user`.
fn relay_as(user: &'static str, target: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("the listener is bound").to_string();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = connect_as(user, &target);
            for (from, to) in [(&client, &server), (&server, &client)] {
                let mut from = from.try_clone().expect("the socket can be cloned");
                let mut to = to.try_clone().expect("the socket can be cloned");
                thread::spawn(move || drop(std::io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Write))));
            }
        }
    });
    address
}

#[test]
fn beanstalkd_gateway_admits_the_same_users_as_its_cluster() {
    if skip_unless_root() {
        return;
    }

    let cluster = cluster_admitting("group:daemon");
    let unused = Cluster::builder().nodes(1).configure();
    let address = &unused.node(1).api;
    let (host, port) = address.split_once(':').expect("host and port");
    let _gateway = Process::start(&cluster, "gateway", &["beanstalkd", "-l", host, "-p", port]);
    eventually("the gateway listens", SETTLE, || TcpStream::connect(address).ok());

    for (user, response) in [("root", "USING a\r\n"), ("daemon", "USING a\r\n"), ("nobody", "")] {
        assert_eq!(exchange(connect_as(user, address), "use a\r\nquit\r\n"), response, "{user}");
    }
}

#[test]
fn node_with_file_admits_other_users_only_if_it_is_insecure() {
    if skip_unless_root() {
        return;
    }

    let cluster = Cluster::of_one();
    let node = cluster.node(1);
    assert_eq!(status_code(&get_as("nobody", &cluster, "/v1/jobs")), "403");
    assert_eq!(cluster.status(node)["local_users"], "owner");

    node.terminate(SETTLE);
    node.start_with(&["--insecure"]);
    cluster.settle();
    assert_eq!(status_code(&get_as("nobody", &cluster, "/v1/jobs")), "200");
}

#[test]
fn node_without_cluster_tells_other_users_to_retry() {
    if skip_unless_root() {
        return;
    }

    let cluster = Cluster::builder().nodes(1).configure();
    let node = cluster.node(1);
    node.start_with(&["--local-users", "owner"]);
    cluster.status(node);

    let early = exchange(connect_as("nobody", &node.api), SUBMISSION);
    assert_eq!(status_code(&early), "503", "{early}");
    assert!(early.contains("this node has no cluster yet"), "{early}");

    let init = exchange(connect_as("nobody", &node.api), "POST /v1/cluster/init HTTP/1.0\r\ncontent-length: 0\r\n\r\n");
    assert_eq!(status_code(&init), "403", "{init}");

    assert_eq!(Process::output(&cluster, &["cluster", "init"]).0, Some(0));
    cluster.settle();
    assert_eq!(status_code(&exchange(connect_as("nobody", &node.api), SUBMISSION)), "403");
}

#[test]
fn open_access_is_reported_without_affecting_health() {
    let cluster = Cluster::of_one();
    let node = cluster.node(1);
    let ops = create_admin_token(&cluster, node);
    let socket = format!("unix:{}", node.data_dir().join("admin.sock").display());
    let revoke = |user: &str| {
        save_token(&cluster, user, with_token(&cluster, &ops, &["token", "create", user, "--role", "read"]));
        let (code, printed) = Process::stderr(&cluster, &["--server", &socket, "token", "revoke", "--user", user]);
        assert_eq!(code, Some(0), "{printed}");
        printed.contains("tokens are not required")
    };
    assert!(revoke("ann"));

    assert_eq!(with_token(&cluster, &ops, &["auth", "require", "--same-user"]).0, Some(0));
    assert!(!revoke("bob"));
    let (_, status) = with_token(&cluster, &ops, &["status"]);
    assert!(status.starts_with("All is well."), "{status}");
    assert!(status.contains("Tokens do not protect the peer port"), "{status}");
}
