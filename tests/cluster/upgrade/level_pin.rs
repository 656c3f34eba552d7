//! Follows docs/operations/upgrades.md, under load: pins the feature level, upgrades, rolls back,
//! upgrades again and removes the pin. No request may fail.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::harness::{
    BINARY, Cli, Cluster, LATEST_RELEASE, Load, Node, Process, SETTLE,
    docs::examples::{console_blocks, run_example},
    eventually,
    upgrade::{released_cluster, restart_with},
};

const PAGE: &str = "docs/operations/upgrades.md";
/// The level that the example in the documentation pins.
const PINNED_LEVEL: u64 = 16;

#[test]
fn upgrade_and_rollback_with_pin_keep_the_feature_level() {
    let Some((cluster, released)) = released_cluster(LATEST_RELEASE) else { return };
    is_at(&cluster, PINNED_LEVEL);
    let _worker = Process::start_version(&released, &cluster, "old-worker", &["worker", "--queue", "old"]);
    let load = load(&cluster, &released);
    let holder = cluster.node(2);
    page_says(&cluster, holder, "## Pin the feature level");

    restart_all(&cluster, None);
    let newest = cluster.status(cluster.node(1))["feature_level_known"].as_u64().expect("a node knows levels");
    let hold = json!({"max": PINNED_LEVEL, "nodes": [2], "possible": newest});
    is_held(&cluster, &hold);
    let (_, status_text) = Process::output(&cluster, &["cluster", "status"]);
    assert!(status_text.contains(&format!("at {PINNED_LEVEL} by node 2; level {newest} is possible")), "{status_text}");
    eventually("all is well, and nobody forgets the hold", SETTLE, || {
        let health = cluster.client().get("/v1/health").ok();
        let end = format!("Feature level {newest} is available, but the level is pinned by node 2.");
        let ends_with_notice = |text: &str| text.ends_with(&end);
        (health["level"] == "ok" && health["text"].as_str().is_some_and(ends_with_notice)).then_some(())
    });
    load.iter().for_each(Load::wait_for_progress);

    restart_all(&cluster, Some(&released));
    load.iter().for_each(Load::wait_for_progress);
    restart_all(&cluster, None);
    is_held(&cluster, &hold);

    page_says(&cluster, holder, "To unpin the level");
    is_at(&cluster, newest);
    load.iter().for_each(Load::wait_for_progress);
    load.into_iter().for_each(Load::end);
    let (code, stdout) = Process::output(&cluster, &["cluster", "verify"]);
    assert_eq!(code, Some(0), "{stdout}");
}

/// Starts a client that submits jobs, and a CLI of each version that also waits for each job. The released CLI's jobs go
/// to the released worker.
fn load(cluster: &Cluster, released: &Path) -> [Load; 3] {
    let client = cluster.client();
    let servers = cluster.servers().join(",");
    let submit = Load::start(move || drop(client.post("/v1/jobs", &json!({"sleep": 0})).ok()));
    let run = |program: PathBuf, queue: &'static str| {
        let servers = servers.clone();
        Load::start(move || {
            Cli::of_program(&program, &["submit", "--queue", queue, "--wait", "--", "true"]).servers(&servers).run_ok();
        })
    };
    [submit, run(BINARY.into(), "default"), run(released.into(), "old")]
}

/// Runs the first command block below `heading`, adapted to this node's paths.
fn page_says(cluster: &Cluster, node: &Node, heading: &str) {
    let config = node.config_path().display().to_string();
    for example in console_blocks(PAGE, heading).swap_remove(0) {
        let command = example.command.replace("sudo ", "").replace("/etc/raftq/node.toml", &config);
        let reload = format!("kill -HUP {}", node.pid().expect("it runs"));
        run_example(cluster, &command.replace("systemctl reload raftq", &reload));
    }
}

/// Performs a rolling restart, with the leader last.
fn restart_all(cluster: &Cluster, program: Option<&Path>) {
    let last = cluster.leader().id;
    let others = cluster.nodes.iter().filter(|node| node.id != last);
    for node in others.chain([cluster.node(last)]) {
        restart_with(cluster, node, program);
    }
    cluster.settle();
}

fn is_at(cluster: &Cluster, level: u64) {
    let is_so = |node: &Node| cluster.status(node)["feature_level"] == level;
    eventually("the feature level is in force", SETTLE, || cluster.nodes.iter().all(is_so).then_some(()));
}

/// The leader reports the pin once every member has reported its highest level. Without the pin, the leader would have
/// raised the level by then.
fn is_held(cluster: &Cluster, hold: &Value) {
    eventually("the leader knows who holds the level", SETTLE, || {
        (cluster.status(cluster.leader())["feature_level_hold"] == *hold).then_some(())
    });
    is_at(cluster, PINNED_LEVEL);
}
