//! Tests of `raftq logs` with many jobs.

use std::{
    collections::BTreeSet,
    io,
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    thread,
};

use crate::harness::{Cluster, bash, bash_ok};

/// Starts a proxy to `node` that forwards nothing until the client has sent requests for `jobs` different jobs.
fn start_barrier_proxy(node: String, jobs: usize) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("the listener is bound");
    thread::spawn(move || {
        let mut requests = BTreeSet::new();
        let mut waiting = Vec::new();
        while let Ok((client, _)) = listener.accept() {
            if requests.len() < jobs {
                let mut start = [0; "GET /v1/jobs/10/".len()];
                client.peek(&mut start).expect("the client sends a request");
                requests.insert(start);
            }
            waiting.push(client);
            if requests.len() >= jobs {
                waiting.drain(..).for_each(|client| relay(&client, &node));
            }
        }
    });
    address
}

fn relay(client: &TcpStream, node: &str) {
    let server = TcpStream::connect(node).expect("the node listens");
    for ends in [[client, &server], [&server, client]] {
        let [mut from, mut to] = ends.map(|stream| stream.try_clone().expect("a stream can be duplicated"));
        thread::spawn(move || {
            _ = io::copy(&mut from, &mut to);
            _ = to.shutdown(Shutdown::Write);
        });
    }
}

#[test]
fn logs_of_many_jobs_reads_concurrently_and_prints_in_order() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq submit --array 1-40 --wait --shell 'echo noise; echo index $RAFTQ_INDEX'");
    let expected: String = (1..=40).map(|index| format!("index {index}\n")).collect();

    for filter in ["--grep index", "--tail 1"] {
        let proxy = start_barrier_proxy(cluster.node(1).api.clone(), 8);
        let output = bash(&cluster, &format!("raftq logs 1-5 99 6-40 {filter} --server http://{proxy} --timeout 60s"));
        assert_eq!(output.stdout, expected, "{filter}: {}", output.stderr);
        assert_eq!(output.code, 1, "{filter}: {}", output.stderr);
        assert!(output.stderr.contains("99"), "{filter}: {}", output.stderr);
    }
}
