//! Protocol-level tests of `raftq beanstalkd`, with an embedded cluster and with an external cluster.

use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader, Read, Write},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::Child,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::harness::{
    Cli, Cluster, Process, SETTLE, eventually,
    tokens::{create_admin_token, save_token},
};

/// A `raftq beanstalkd` process with an embedded cluster. The process is killed on drop.
struct Server {
    process: Child,
    socket: PathBuf,
    directory: tempfile::TempDir,
}

impl Server {
    fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory can be created");
        let socket = directory.path().join("socket");
        Self { process: Self::spawn(directory.path(), &socket), socket, directory }
    }

    fn spawn(directory: &Path, socket: &Path) -> Child {
        Cli::new(&["beanstalkd", "-z", "1000", "-b"])
            .into_command()
            .arg(directory)
            .arg("-l")
            .arg(format!("unix:{}", socket.display()))
            .spawn()
            .expect("the binary can be started")
    }

    fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.process.id() as i32), signal).expect("an unreaped child can be signaled");
    }

    fn restart(&mut self, signal: Signal) {
        self.signal(signal);
        let status = self.process.wait().expect("a child can be waited for");
        assert_eq!(status.success(), signal == Signal::SIGTERM, "{status}");
        self.process = Self::spawn(self.directory.path(), &self.socket);
    }

    fn connect(&self) -> Client {
        Client::connect(&self.socket)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process may have exited already, but must still be reaped.
        let _ = self.process.kill();
        self.process.wait().expect("a child can be waited for");
    }
}

struct Client(BufReader<UnixStream>);

impl Client {
    /// Connects as soon as the server is listening.
    fn connect(socket: &Path) -> Self {
        let stream = eventually("the program listens", SETTLE, || UnixStream::connect(socket).ok());
        stream.set_read_timeout(Some(SETTLE)).expect("a time limit can be set");
        Self(BufReader::new(stream))
    }

    fn send(&mut self, text: &[u8]) {
        self.0.get_mut().write_all(text).expect("the program reads");
    }

    /// Reads one response with its body. Returns `None` if the server closed the connection.
    fn receive(&mut self) -> Option<Vec<u8>> {
        let mut response = Vec::new();
        if self.0.read_until(b'\n', &mut response).ok()? == 0 {
            return None;
        }
        let line = String::from_utf8_lossy(&response).into_owned();
        if line.starts_with("RESERVED ") || line.starts_with("FOUND ") || line.starts_with("OK ") {
            let size: usize = line.trim_end().rsplit(' ').next()?.parse().expect("a size ends the line");
            let mut body = vec![0; size + 2];
            self.0.read_exact(&mut body).ok()?;
            response.extend(body);
        }
        Some(response)
    }

    fn request(&mut self, text: &str) -> String {
        self.send(text.as_bytes());
        self.send(b"\r\n");
        let response = self.receive().unwrap_or_else(|| panic!("no answer to {text}"));
        String::from_utf8(response).expect("the bytes are UTF-8").trim_end_matches("\r\n").to_owned()
    }

    /// Sends the statistics command `text`, and returns the value of `key`.
    fn number(&mut self, text: &str, key: &str) -> u64 {
        let statistics = self.request(text);
        let line = statistics.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(": "));
        line.unwrap_or_else(|| panic!("no {key} in {statistics}")).parse().expect("a number")
    }
}

/// Commands and their expected responses, in the order in which beanstalkd checks for them.
const DIALOGUE: &[(&str, &str)] = &[
    ("nonsense", "UNKNOWN_COMMAND"),
    ("put 1 0 60", "BAD_FORMAT"),
    ("put 1 0 60 1001 rubbish\r\n!", "JOB_TOO_BIG"),
    ("put 1 0 60 1 rubbish", "BAD_FORMAT"),
    ("put 1 0 60 2\r\nabc", "EXPECTED_CRLF"),
    ("", "UNKNOWN_COMMAND"),
    ("put 5 0 60 1\r\na", "INSERTED 1"),
    ("put 4 0 60 1\r\nb", "INSERTED 2"),
    ("put 3 50 60 1\r\nc", "INSERTED 3"),
    ("put 3 40 60 1\r\nd", "INSERTED 4"),
    ("peek-ready", "FOUND 2 1\r\nb"),
    ("peek-delayed", "FOUND 4 1\r\nd"),
    ("peek-buried", "NOT_FOUND"),
    ("release 2 1 0", "NOT_FOUND"),
    ("reserve", "RESERVED 2 1\r\nb"),
    ("reserve-job 2", "NOT_FOUND"),
    ("touch 2", "TOUCHED"),
    ("release 2 9 0", "RELEASED"),
    ("reserve-with-timeout 0", "RESERVED 1 1\r\na"),
    ("bury 1 7", "BURIED"),
    ("bury 1 7", "NOT_FOUND"),
    ("peek-buried", "FOUND 1 1\r\na"),
    ("reserve-with-timeout 0", "RESERVED 2 1\r\nb"),
    ("reserve-with-timeout 0", "TIMED_OUT"),
    ("delete 2", "DELETED"),
    ("delete 2", "NOT_FOUND"),
    ("kick 10", "KICKED 1"),
    ("kick 10", "KICKED 2"),
    ("kick-job 1", "NOT_FOUND"),
    ("reserve-job 1", "RESERVED 1 1\r\na"),
    ("delete 1", "DELETED"),
    ("peek 3", "FOUND 3 1\r\nc"),
    ("peek 1", "NOT_FOUND"),
    ("use other", "USING other"),
    ("list-tube-used", "USING other"),
    ("peek-ready", "NOT_FOUND"),
    ("watch other", "WATCHING 2"),
    ("watch other", "WATCHING 2"),
    ("ignore default", "WATCHING 1"),
    ("ignore other", "NOT_IGNORED"),
    ("list-tubes-watched", "OK 12\r\n---\n- other\n"),
    ("list-tubes", "OK 22\r\n---\n- default\n- other\n"),
    ("pause-tube nowhere 1", "NOT_FOUND"),
    ("pause-tube other 0", "PAUSED"),
    ("stats-tube nowhere", "NOT_FOUND"),
    ("stats-job 99", "NOT_FOUND"),
];

#[test]
fn commands_get_beanstalkd_responses() {
    let server = Server::start();
    let mut client = server.connect();

    for (command, expect) in DIALOGUE {
        if command.ends_with('!') {
            client.send(&[command.trim_end_matches('!').as_bytes(), &[b'x'; 1001]].concat());
            assert_eq!(client.request(""), *expect, "{command}");
        } else {
            assert_eq!(client.request(command), *expect, "{command}");
        }
    }

    assert_eq!(client.number("stats-job 3", "kicks"), 1);
    assert_eq!(client.number("stats-tube default", "current-jobs-ready"), 2);
    assert_eq!(client.number("stats", "cmd-put"), 7);
}

#[test]
fn pipelined_commands_get_responses_in_order() {
    let server = Server::start();
    let mut client = server.connect();
    client.send(b"use a\r\nput 0 0 9 1\r\nx\r\nlist-tube-used\r\nquit\r\n");
    let mut answers = String::new();
    client.0.read_to_string(&mut answers).expect("the program closes the connection");
    assert_eq!(answers, "USING a\r\nINSERTED 1\r\nUSING a\r\n");
}

/// The job list is ordered by ID and has 1,000 jobs per page, so the earliest job is on the second page.
#[test]
fn peek_and_retry_with_many_delayed_jobs_select_the_earliest() {
    let server = Server::start();
    let put_some = || {
        let mut client = server.connect();
        (0..143).for_each(|_| assert!(client.request("put 0 5000 60 1\r\nx").starts_with("INSERTED")));
    };
    thread::scope(|scope| (0..7).for_each(|_| drop(scope.spawn(put_some))));

    let mut client = server.connect();
    let put = client.request("put 0 100 60 1\r\ny");
    let soonest = put.strip_prefix("INSERTED ").expect(&put);

    assert_eq!(client.request("peek-delayed"), format!("FOUND {soonest} 1\r\ny"));
    assert_eq!(client.request("kick 1"), "KICKED 1");
    assert_eq!(client.request("peek-ready"), format!("FOUND {soonest} 1\r\ny"));
    assert_eq!(client.request("kick 2000"), "KICKED 1001");
}

#[test]
fn binary_body_round_trips() {
    let server = Server::start();
    let mut client = server.connect();
    let every_byte: Vec<u8> = (0..=255).collect();

    for body in [&every_byte[..], b"", b"\r\n\r\n", "grüße\0\u{1f600}".as_bytes()] {
        client.send(&[format!("put 0 0 9 {}\r\n", body.len()).as_bytes(), body, b"\r\n"].concat());
        let inserted = String::from_utf8(client.receive().unwrap()).unwrap();
        let id = inserted.trim_end().strip_prefix("INSERTED ").expect("the job was taken");
        client.send(b"reserve\r\n");
        let expect = [format!("RESERVED {id} {}\r\n", body.len()).as_bytes(), body, b"\r\n"].concat();
        assert_eq!(client.receive().unwrap(), expect);
    }
}

#[test]
fn disconnect_releases_reserved_jobs() {
    let server = Server::start();
    let mut leaving = server.connect();
    let mut next = server.connect();

    for id in 1..=3 {
        assert_eq!(leaving.request("put 0 0 3600 1\r\nx"), format!("INSERTED {id}"));
        assert_eq!(leaving.request("reserve"), format!("RESERVED {id} 1\r\nx"));
    }
    assert_eq!(next.request("delete 1"), "NOT_FOUND");

    drop(leaving);
    for id in 1..=3 {
        assert_eq!(next.request("reserve-with-timeout 20"), format!("RESERVED {id} 1\r\nx"));
    }
}

#[test]
fn peek_after_another_client_quits_finds_its_job() {
    let server = Server::start();
    let mut next = server.connect();
    assert_eq!(next.request("put 0 0 3600 1\r\nx"), "INSERTED 1");

    for _ in 0..20 {
        let mut leaving = server.connect();
        assert_eq!(leaving.request("reserve"), "RESERVED 1 1\r\nx");
        leaving.send(b"quit\r\n");
        assert_eq!(leaving.receive(), None);
        assert_eq!(next.request("peek-ready"), "FOUND 1 1\r\nx");
    }
}

#[test]
fn reservation_sends_deadline_soon_and_then_expires() {
    let server = Server::start();
    let mut holder = server.connect();
    let mut other = server.connect();

    let begun = Instant::now();
    assert_eq!(holder.request("put 0 0 2 1\r\nx"), "INSERTED 1");
    assert_eq!(holder.request("reserve"), "RESERVED 1 1\r\nx");
    assert_eq!(holder.request("reserve"), "DEADLINE_SOON");
    assert!(begun.elapsed() >= Duration::from_secs(1), "{:?}", begun.elapsed());

    assert_eq!(other.request("reserve-with-timeout 20"), "RESERVED 1 1\r\nx");
    assert_eq!(holder.request("touch 1"), "NOT_FOUND");
    assert_eq!(other.number("stats-job 1", "timeouts"), 1);
    assert_eq!(other.number("stats-job 1", "reserves"), 2);
}

#[test]
fn disconnect_while_waiting_reserves_no_job() {
    let server = Server::start();
    let mut leaving = server.connect();
    let mut client = server.connect();
    leaving.send(b"reserve\r\n");
    eventually("it waits", SETTLE, || (client.number("stats", "current-waiting") == 1).then_some(()));

    drop(leaving);
    eventually("it is gone", SETTLE, || (client.number("stats", "current-waiting") == 0).then_some(()));

    assert_eq!(client.request("put 0 0 3600 1\r\nx"), "INSERTED 1");
    assert_eq!(client.request("reserve-with-timeout 20"), "RESERVED 1 1\r\nx");
    assert_eq!(client.number("stats-job 1", "reserves"), 1);
}

/// The cluster retains only recent idempotency keys. A waiting client must still be served after its key is evicted.
#[test]
fn reserve_after_idempotency_key_eviction_gets_job() {
    let server = Server::start();
    let mut waiting = server.connect();
    let mut busy = server.connect();
    assert_eq!(waiting.request("watch rare"), "WATCHING 2");
    assert_eq!(waiting.request("ignore default"), "WATCHING 1");
    waiting.send(b"reserve\r\n");

    for _ in 0..1100 {
        assert!(busy.request("put 0 0 9 1\r\nx").starts_with("INSERTED "));
    }

    assert_eq!(busy.request("use rare"), "USING rare");
    assert_eq!(busy.request("put 0 0 9 1\r\nx"), "INSERTED 1101");
    assert_eq!(waiting.receive().unwrap(), b"RESERVED 1101 1\r\nx\r\n");
}

#[test]
fn jobs_survive_restart_and_sigusr1_starts_drain() {
    let mut server = Server::start();
    let mut client = server.connect();
    assert_eq!(client.request("put 0 0 3600 1\r\nx"), "INSERTED 1");
    assert_eq!(client.request("reserve"), "RESERVED 1 1\r\nx");

    server.restart(Signal::SIGTERM);
    assert!(client.receive().is_none(), "the connection has ended");
    let mut client = server.connect();
    assert_eq!(client.request("reserve-with-timeout 20"), "RESERVED 1 1\r\nx");

    server.restart(Signal::SIGKILL);
    let mut client = server.connect();
    assert_eq!(client.request("reserve-with-timeout 20"), "RESERVED 1 1\r\nx");

    server.signal(Signal::SIGUSR1);
    eventually("new jobs are refused", SETTLE, || (client.request("put 0 0 9 1\r\nx") == "DRAINING").then_some(()));
    assert!(client.request("stats").contains("\ndraining: true\n"));
    assert_eq!(client.request("delete 1"), "DELETED");
}

/// Producers and workers keep running while the leader is killed. Every acknowledged job is processed at least once,
/// and no job remains.
#[test]
fn jobs_survive_failover_under_load() {
    const JOBS: usize = 400;
    const CLIENTS: usize = 8;
    let cluster = Cluster::start();
    eventually("the newest rules are in force", SETTLE, || {
        let status = cluster.status(cluster.leader());
        (status["feature_level"] == status["feature_level_known"]).then_some(())
    });
    let socket = cluster.directory().join("socket");
    let _gateway = Process::start(&cluster, "beanstalkd", &["beanstalkd", "-l", &format!("unix:{}", socket.display())]);

    let put = AtomicUsize::new(0);
    let stop = AtomicBool::new(false);
    let mut acknowledged = BTreeSet::new();
    let mut done = BTreeSet::new();
    thread::scope(|scope| {
        let producers: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(|| produce(&socket, &put, JOBS))).collect();
        let workers: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(|| work(&socket, &stop))).collect();
        eventually("the load runs", SETTLE, || (put.load(Ordering::Relaxed) > JOBS / 4).then_some(()));

        cluster.kill_leader();
        producers.into_iter().for_each(|producer| acknowledged.extend(producer.join().expect("no panic")));

        let mut client = Client::connect(&socket);
        eventually("all jobs are done", SETTLE, || {
            let counters = ["ready", "reserved", "delayed", "buried"].map(|state| format!("current-jobs-{state}"));
            counters.iter().all(|key| client.number("stats", key) == 0).then_some(())
        });
        stop.store(true, Ordering::Relaxed);
        workers.into_iter().for_each(|worker| done.extend(worker.join().expect("no panic")));
    });

    let lost: Vec<_> = acknowledged.difference(&done).collect();
    assert!(lost.is_empty(), "{} acknowledged, lost: {lost:?}", acknowledged.len());
    assert!(acknowledged.len() >= JOBS, "only {} jobs were acknowledged", acknowledged.len());
}

/// beanstalkd clients have no tokens, so they get the permissions of the server's token.
#[test]
fn server_token_applies_to_its_clients() {
    let cluster = Cluster::of_one();
    let ops = create_admin_token(&cluster, cluster.node(1));
    let ops = [("RAFTQ_TOKEN_FILE", ops.to_str().unwrap())];
    let create =
        ["token", "create", "clients", "--queue", "default", "--role", "read", "--role", "submit", "--role", "work"];
    let token = save_token(&cluster, "clients", Process::output_with(&cluster, &ops, &create));
    let required = Process::output_with(&cluster, &ops, &["auth", "require", "--same-user"]);
    assert_eq!(required.0, Some(0), "{required:?}");

    let connect = |name: &str, token: &[(&str, &str)]| {
        let socket = cluster.directory().join(name);
        let listen = format!("unix:{}", socket.display());
        let process = Process::start_with(&cluster, name, token, &["beanstalkd", "-l", &listen]);
        (process, Client::connect(&socket))
    };
    let (_gateway, mut client) = connect("known", &[("RAFTQ_TOKEN_FILE", token.to_str().unwrap())]);
    let put = client.request("put 0 0 60 1\r\nx");
    let id = put.strip_prefix("INSERTED ").expect(&put);
    assert_eq!(client.request("reserve"), format!("RESERVED {id} 1\r\nx"));
    assert_eq!(client.request(&format!("delete {id}")), "DELETED");
    assert_eq!(client.request("use elsewhere"), "USING elsewhere");
    assert_eq!(client.request("put 0 0 60 1\r\nx"), "INTERNAL_ERROR");

    let (_stranger, mut client) = connect("unknown", &[]);
    assert_eq!(client.request("put 0 0 60 1\r\nx"), "INTERNAL_ERROR");
    assert_eq!(client.request("reserve"), "INTERNAL_ERROR");
}

/// Puts jobs until the shared counter reaches `enough`. Returns the acknowledged IDs.
fn produce(socket: &Path, put: &AtomicUsize, enough: usize) -> Vec<u64> {
    let mut client = Client::connect(socket);
    let mut ids = Vec::new();
    while put.fetch_add(1, Ordering::Relaxed) < enough {
        let response = client.request("put 0 0 60 1\r\nx");
        ids.push(response.strip_prefix("INSERTED ").expect(&response).parse().expect("an id"));
    }
    ids
}

/// Reserves and deletes jobs until `stop` is set. Returns the reserved IDs.
fn work(socket: &Path, stop: &AtomicBool) -> Vec<u64> {
    let mut client = Client::connect(socket);
    let mut ids = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let response = client.request("reserve-with-timeout 1");
        let Some(reserved) = response.strip_prefix("RESERVED ") else { continue };
        let id = reserved.split(' ').next().expect("an id");
        ids.push(id.parse().expect("an id"));
        assert_eq!(client.request(&format!("delete {id}")), "DELETED", "{id}");
    }
    ids
}
