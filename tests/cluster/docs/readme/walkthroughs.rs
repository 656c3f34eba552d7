//! Follows the README and the tutorial from top to bottom, in one shell with a terminal, as a new user would.
//!
//! Both pages start their own nodes. The [`Cluster`] of each test is never started: it only provides a directory and
//! free addresses, which replace the default addresses on the page.

use std::{
    fs,
    net::TcpListener,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::Command,
};

use crate::harness::{
    BINARY, Cluster, Tier,
    docs::{
        examples::{Example, console_blocks, run_example},
        terminal::{SEPARATOR, assert_documented_output, run_in_terminal},
    },
    joined::BackgroundProcesses,
    skip,
};

const TUTORIAL: &str = "docs/getting-started.md";

#[test]
fn follow_readme_from_top_to_bottom_prints_the_documented_output() {
    let cluster = Cluster::builder().configure();
    create_checkout(&cluster);
    let examples: Vec<Example> = console_blocks("README.md", "").into_iter().flatten().collect();
    assert!(examples[0].command.starts_with("scripts/quickstart"), "{}", examples[0].command);
    assert!(examples.iter().any(|example| example.command.starts_with("scripts/test ")));

    let transcript = run_in_terminal(&cluster, &examples, |command| match command {
        // This test is part of that script.
        _ if command.starts_with("scripts/test ") => "true".to_owned(),
        _ => with_test_addresses(&cluster, command),
    });
    // These nodes have their own sessions, so they would outlive a failed shell.
    run_example(&cluster, "env -u RAFTQ_DATA scripts/cluster down");

    assert_documented_output(&examples, &transcript);
}

#[test]
fn follow_tutorial_through_a_failover_prints_the_documented_output() {
    if Command::new("python3").arg("--version").output().is_err() {
        return skip(Tier::Quick, "python3 is not installed");
    }
    let cluster = Cluster::builder().configure();
    install_python_example(&cluster);
    let _processes = BackgroundProcesses(cluster.directory().join("raftq-tutorial"));
    // The TypeScript client's tests run the block that needs npm.
    let needs_npm = |block: &Vec<Example>| block.iter().any(|example| example.command.starts_with("npm "));
    let blocks = console_blocks(TUTORIAL, "").into_iter().filter(|block| !needs_npm(block));
    let examples: Vec<Example> = blocks.flatten().collect();

    let transcript = run_in_terminal(&cluster, &examples, |command| match command {
        _ if command.starts_with("mkdir ") => {
            format!("export RAFTQ_PROFILE=test PATH=$(dirname \"$RAFTQ_BIN\"):$PATH\n{command}")
        }
        // The node starts while a person types the next command.
        _ if command.starts_with("raftq node --data-dir ") => {
            let addresses = format!("RAFTQ_API={} RAFTQ_PEER={}", cluster.node(1).api, cluster.node(1).peer);
            format!("{addresses} {command}\nuntil raftq list; do sleep 0.1; done")
        }
        // pip needs the network. The Python client's tests cover the installation.
        _ if command.starts_with("pip install ") => {
            "cp ../tasks.py . && export PATH=$PWD/../bin:$PATH PYTHONPATH=$PWD/../client".to_owned()
        }
        _ if command.starts_with("raftq cluster init ") => {
            format!("unset RAFTQ_SERVER\n{command} --api {} --peer {}", cluster.node(1).api, cluster.node(1).peer)
        }
        // A person doesn't type quickly enough to remove files that a dying process still creates.
        _ if command.starts_with("cd .. && rm ") => format!("until ({command}); do sleep 0.1; done"),
        // This job is meant to fail.
        _ if command.ends_with("cat data.csv") => format!("if {command}; then exit 1; fi"),
        _ => with_test_addresses(&cluster, command),
    });

    assert_documented_output(&examples, &transcript);
    let status = examples.iter().position(|example| example.command == "raftq cluster status");
    let status = transcript.split(SEPARATOR).nth(status.expect("the tutorial shows the status")).expect("it has run");
    assert_eq!(status.matches(" voter ").count(), 3, "{status}");
}

#[test]
fn quickstart_with_an_occupied_port_reports_the_port_before_building() {
    let cluster = Cluster::builder().configure();
    create_checkout(&cluster);
    // A build would fail immediately, with a different message.
    write_program(&cluster, "cargo", "exit 1");
    for (id, address) in [(1, &cluster.node(1).api), (3, &cluster.node(3).peer)] {
        let _listener = TcpListener::bind(address).expect("the address is free");

        let output = run_example(
            &cluster,
            "unset RAFTQ_BIN RAFTQ_DATA; export PATH=$PWD/bin:$PATH RAFTQ_INSTALL=no; ! scripts/quickstart",
        );

        let message = output.stderr;
        let cause = format!("cannot start node {id}: {address} is already in use by process {} ", std::process::id());
        assert!(message.contains(&cause), "{message}");
        assert!(!message.contains("building"), "{message}");
    }
}

fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// Makes the cluster's directory look like a checkout in which the quick start binary is already built.
fn create_checkout(cluster: &Cluster) {
    let checkout = cluster.directory();
    for directory in ["cluster-config", "target/debug"] {
        fs::create_dir_all(checkout.join(directory)).expect("a directory can be created");
    }
    symlink(repository("scripts"), checkout.join("scripts")).expect("a link can be created");
    symlink(BINARY, checkout.join("target/debug/raftq")).expect("a link can be created");
    for node in &cluster.nodes {
        let path = format!("cluster-config/node{}.toml", node.id);
        let config = fs::read_to_string(repository(&path)).expect("the configuration exists");
        let config = with_test_addresses(cluster, &config).replace("profile = \"lan\"", "profile = \"test\"");
        fs::write(checkout.join(path), config).expect("a file can be written");
    }
}

/// Writes the tutorial's `tasks.py`, and provides the Python client from the source tree.
fn install_python_example(cluster: &Cluster) {
    let page = fs::read_to_string(repository(TUTORIAL)).expect("the tutorial exists");
    let (_, rest) = page.split_once("```python\n").expect("the tutorial has a Python example");
    let (module, _) = rest.split_once("```").expect("the code block is closed");
    fs::write(cluster.directory().join("tasks.py"), module).expect("a file can be written");
    symlink(repository("clients/python/src"), cluster.directory().join("client")).expect("a link can be created");
    write_program(cluster, "raftq-python", "exec python3 -m raftq \"$@\"");
}

fn write_program(cluster: &Cluster, name: &str, command: &str) {
    let directory = cluster.directory().join("bin");
    fs::create_dir_all(&directory).expect("a directory can be created");

    let path = directory.join(name);
    fs::write(&path, format!("#!/bin/sh\n{command}\n")).expect("a file can be written");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("the owner can change the mode");
}

fn with_test_addresses(cluster: &Cluster, text: &str) -> String {
    cluster.nodes.iter().fold(text.to_owned(), |text, node| {
        let text = text.replace(&format!("127.0.0.1:{}", 7400 + node.id), &node.api);
        text.replace(&format!("127.0.0.1:{}", 7500 + node.id), &node.peer)
    })
}
