//! Join commands that are interrupted, run at the same time, or used for something else.

use std::{fs, thread};

use crate::harness::{SETTLE, eventually, joined::JoinedCluster};

#[test]
fn join_interrupted_simultaneous_or_misused_is_safe() {
    let cluster = JoinedCluster::init("90d");
    reject_misuse(&cluster);

    let join = cluster.run("raftq cluster join-command");
    let on = |machine: u64| format!("{join} {}", cluster.node_flags(machine));
    thread::scope(|scope| {
        for machine in [2, 3] {
            let command = cluster.shell(&on(machine));
            scope.spawn(move || command.run_ok());
        }
    });
    cluster.await_voters(3);

    // Each attempt is killed after a later step. The command names only the first node, which then fails too.
    for file in ["m4/join-servers", "m4/data/pki/keyring.json", "m4/data/admin.sock"] {
        let mut attempt = cluster.shell(&format!("exec {}", on(4))).into_command().spawn().expect("it starts");
        eventually(&format!("{file} exists"), SETTLE, || cluster.path(file).exists().then_some(()));
        attempt.kill().expect("it is a child");
        attempt.wait().expect("it is a child");
    }
    cluster.kill("m1");
    let joined = cluster.json(&format!("{} --json", on(4)));
    assert_eq!(cluster.json(&format!("{} --json", on(4)))["id"], joined["id"], "a repetition changes nothing");

    let on_fifth = on(5).replace(&join, "$(raftq cluster join-command)");
    let rejected = cluster.shell(&format!("{on_fifth} --replace 99")).run();
    assert_ne!(rejected.code, 0, "{rejected:?}");
    assert!(rejected.stderr.contains("stopped the new node"), "{rejected:?}");
    let replacement = cluster.json(&format!("{on_fifth} --json --replace 1"));
    assert_eq!(replacement["replaced"], 1);
    cluster.await_voters(4);
}

fn reject_misuse(cluster: &JoinedCluster) {
    let command = cluster.run("raftq cluster join-command --worker");
    let (start, ticket) = command.rsplit_once(' ').expect("several words");
    let [_, fingerprint, secret] = ticket.split('-').collect::<Vec<_>>()[..] else { panic!("{ticket}") };
    let id = secret.split('_').nth(1).expect("an ID");
    let listed = || {
        let tokens = cluster.json("raftq --json token list")["tokens"].clone();
        tokens.as_array().into_iter().flatten().find(|token| token["id"] == id).expect("it is listed").clone()
    };
    let assert_fails = |line: &str, message: &str| {
        let output = cluster.shell(line).run();
        assert_ne!(output.code, 0, "{output:?}");
        assert!(output.stderr.contains(message), "{output:?}");
    };

    assert_fails(&format!("{} --dir other", command.replace(fingerprint, &"0".repeat(64))), "was not sent");
    assert!(listed()["last_used_at"].is_null());
    assert_eq!(listed()["purpose"], "join-worker");

    cluster.run(&format!("echo {ticket} | {start} - --dir w1"));
    let own = fs::read_to_string(cluster.path("w1/worker/credentials/token")).expect("the worker has a token");
    for token in [secret, own.trim()] {
        assert_fails(&format!("{start} node-{fingerprint}-{token} {}", cluster.node_flags(6)), "join token for nodes");
        assert_fails(&format!("RAFTQ_TOKEN={token} raftq cluster join-command"), "role admin");
    }
    assert_fails(&format!("RAFTQ_TOKEN={secret} raftq list"), "role");
    assert_fails("grep -rl 'PRIVATE KEY' w1 m6 other || ! echo none >&2", "none");

    cluster.run(&format!("raftq token revoke {id}"));
    assert_fails(&format!("{command} --dir w2"), "was revoked");
    cluster.run("raftq --timeout 60s submit --wait -- true");
    cluster.kill("w1");
}
