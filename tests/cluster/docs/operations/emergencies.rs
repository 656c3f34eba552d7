//! Tests of the emergency procedures in a manual setup, under load.

use std::{collections::BTreeSet, fs, time::Duration};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::harness::{
    Call, Cluster, Fault, Process, SETTLE, Session,
    docs::{
        examples::run_example,
        operations,
        recovery::{add_two_machines, lose_two_and_recover},
        site::Site,
        traffic::{Traffic, again_after_a_loss, once},
    },
    eventually,
};

/// These clusters require no token, so their operator needs no `sudo`.
fn commands<const N: usize>(heading: &str) -> [String; N] {
    operations::commands::<N>(heading).map(|command| command.replace("sudo ", ""))
}

/// Runs a command until its error output refers to the section `heading`.
fn is_sent_to(site: &Site, command: &str, heading: &str) {
    let words: Vec<&str> = command.split(' ').skip(1).collect();
    let pointer = format!("docs/operations/runbooks.md, `{heading}`");
    eventually(&format!("`{command}` names `{heading}`"), SETTLE, || {
        Process::stderr(&site.cluster, &words).1.contains(&pointer).then_some(())
    });
}

#[test]
fn status_with_machines_down_points_to_procedure() {
    let [status] = commands("Runbooks");
    let site = Site::new(Cluster::start());
    let traffic = Traffic::start(&site.cluster);
    traffic.wait_for_progress();
    let first = site.cluster.kill_leader();
    traffic.wait_for_progress();
    is_sent_to(&site, &status, "One machine is down");

    let second = site.cluster.leader().id;
    site.node(second).kill();
    is_sent_to(&site, &status, "Two of three are down");
    site.start(first);
    traffic.wait_for_progress();
    site.start(second);
    site.wait_for_catch_up(second, &status);
    traffic.finish(&site.cluster).assert_consistent(&[], again_after_a_loss);
    site.cluster.wait_for_equal_hashes(SETTLE);
}

/// Returns the successful jobs in this machine's local replica.
fn ended_at(site: &Site, machine: u64) -> BTreeSet<u64> {
    let call = Call::get("/v1/jobs?status=success&name=traffic&fields=id&limit=1000");
    let node = site.node(machine);
    let response = site.cluster.client_of(node).once(&node.api, &call.header("raftq-consistency", "local"));
    let page = response.expect("it answers").ok();
    page["jobs"].as_array().expect("a page").iter().filter_map(|job| job["id"].as_u64()).collect()
}

/// The lowest job ID that a restored cluster can assign.
const FIRST_AFTER_RESTORE: u64 = 1_000_000_000;

#[test]
fn recover_after_losing_two_of_three_nodes_resumes_traffic() {
    let [recover, list, resume] = commands("Two of three are down");
    let [add_2, add_3] = commands("Add nodes after a recovery");
    let site = Site::new(Cluster::start());
    let traffic = Traffic::start(&site.cluster);
    traffic.wait_for_progress();
    eventually("jobs have ended", SETTLE, || (!ended_at(&site, 1).is_empty()).then_some(()));
    let ended = ended_at(&site, 1);

    lose_two_and_recover(&site, &recover);
    site.run(1, &list);
    assert!(ended_at(&site, 1).is_superset(&ended));

    site.run(1, &resume);
    // The existing clients and the worker continue without a restart.
    traffic.wait_for_progress();
    add_two_machines(&site, [&add_2, &add_3]);
    traffic.wait_for_progress();

    let account = traffic.finish(&site.cluster);
    let missing = account.missing();
    let mut before = account.acknowledged();
    before.retain(|id| *id < FIRST_AFTER_RESTORE);
    assert!(before.ends_with(&missing), "more is missing than what was acknowledged last: {missing:?}");
    let may_run = |job: &Value| if job["id"].as_u64().is_some_and(|id| ended.contains(&id)) { 1 } else { 3 };
    account.without(&missing).assert_consistent(&[], may_run);
}

#[test]
fn full_disk_procedure_restores_service() {
    const LOW: Fault = Fault::LowSpace(256 << 20);
    const FULL: Fault = Fault::LowSpace(64 << 20);
    let [status, policy, snapshot] = commands("A disk is full");
    let cluster = Cluster::with_faults();
    let site = Site::new(cluster);
    let traffic = Traffic::start(&site.cluster);
    traffic.wait_for_progress();

    for (fault, state) in [(LOW, "low"), (FULL, "full")] {
        [1, 2].iter().for_each(|machine| site.node(*machine).fail(fault));
        eventually("the status shows it", SETTLE, || {
            let shown = site.run(1, &status);
            let mut lines = shown.lines().map(|line| line.split_whitespace());
            lines.any(|words| words.eq(["space", state])).then_some(())
        });
        is_sent_to(&site, &status, "A disk is full");
        traffic.wait_for_rejection("no_space");
        site.run(1, &policy);
        site.run(1, &snapshot);
    }

    [1, 2].iter().for_each(|machine| site.node(*machine).clear_fault(FULL));
    traffic.wait_for_progress();

    let full = site.cluster.leader();
    full.fail(Fault::FullDisk);
    assert_eq!(full.wait_exit(SETTLE).code(), Some(1), "{}", full.log());
    assert!(full.log().contains("docs/operations/runbooks.md, `A disk is full`"), "{}", full.log());
    traffic.wait_for_progress();
    full.clear_fault(Fault::FullDisk);
    site.start(full.id);
    site.wait_for_catch_up(full.id, &status);
    traffic.finish(&site.cluster).assert_consistent(&["no_space"], again_after_a_loss);
    site.cluster.wait_for_equal_hashes(SETTLE);
}

#[test]
fn wrong_leader_clock_procedure_moves_leadership() {
    const HOUR_S: u64 = 3600;
    let [status, transfer] = commands("A clock is wrong");
    let cluster = Cluster::with_faults();
    let site = Site::new(cluster);
    let traffic = Traffic::start(&site.cluster);
    traffic.wait_for_progress();
    let skewed = site.cluster.leader();
    skewed.fail(Fault::ClockAhead(HOUR_S));
    is_sent_to(&site, &status, "A clock is wrong");
    traffic.wait_for_progress();

    site.run(1, &transfer);
    assert_ne!(site.cluster.leader().id, skewed.id);
    traffic.wait_for_progress();
    skewed.clear_fault(Fault::ClockAhead(HOUR_S));
    traffic.finish(&site.cluster).assert_consistent(&[], once);
}

#[test]
fn corrupt_file_procedure_replaces_node_without_loss() {
    let [] = commands("A file is corrupt");
    let [replace] = commands("Replace a node manually");
    let mut site = Site::new(Cluster::start());
    let traffic = Traffic::start(&site.cluster);
    traffic.wait_for_progress();

    let node = site.node(3);
    node.kill();
    let file = node.data_dir().join("log/00000001.log");
    let damaged: Vec<u8> = fs::read(&file).unwrap().iter().map(|byte| byte ^ 0x55).collect();
    fs::write(&file, &damaged).unwrap();

    node.start_with(&[]);
    assert!(!node.wait_exit(Duration::from_secs(30)).success(), "it started");
    for part in [file.to_str().unwrap(), "docs/operations/runbooks.md, `A file is corrupt`"] {
        assert!(node.log().contains(part), "{part}: {}", node.log());
    }

    site.cluster.configure_replacement(4, 3);
    site.place(4, 3);
    site.start(3);
    site.run(1, &replace);
    site.wait_for_catch_up(3, "raftq cluster status");
    assert!(fs::read(&file).expect("still there") == damaged, "the damaged file was changed");
    traffic.finish(&site.cluster).assert_consistent(&[], again_after_a_loss);
    site.cluster.wait_for_equal_hashes(SETTLE);
}

/// After a node has moved, its old machine restarts while the members still use the old address.
#[test]
fn start_moved_node_while_old_copy_runs_fails_with_hint() {
    let [add, status] = commands("A duplicate node is running");
    let mut site = Site::new(Cluster::start());
    let traffic = Traffic::start(&site.cluster);
    traffic.wait_for_progress();

    site.stop(3, "raftq");
    let directory = site.cluster.directory().to_owned();
    let config = directory.join("old.toml");
    let data = directory.join("old");
    fs::copy(site.node(3).config_path(), &config).unwrap();
    run_example(&site.cluster, &format!("cp -a '{}' '{}'", site.node(3).data_dir().display(), data.display()));

    let [config, data] = [&config, &data].map(|path| path.to_str().unwrap());
    let copy = Process::start(&site.cluster, "old", &["node", "--config", config, "--data-dir", data]);
    let old = site.node(3).api.clone();
    eventually("the old machine serves", SETTLE, || {
        site.cluster.client().once(&old, &Call::get("/readyz")).ok().filter(|response| response.status == 200).map(drop)
    });

    site.cluster.relocate(3);
    site.place(3, 33);
    let node = site.node(33);
    node.start_with(&[]);
    assert_eq!(node.wait_exit(SETTLE).code(), Some(2), "{}", node.log());
    let add = format!("{add} 3 --api {} --peer {}", node.api, node.peer);
    for part in [&*add, "docs/operations/runbooks.md, `A duplicate node is running`"] {
        assert!(node.log().contains(part), "{part}: {}", node.log());
    }

    assert_eq!(copy.end_with(Signal::SIGTERM, SETTLE), Some(0));
    fs::remove_dir_all(data).expect("it can be deleted");
    site.start(33);
    site.run(33, &add);
    site.wait_for_catch_up(33, &status);
    traffic.wait_for_progress();
    traffic.finish(&site.cluster).assert_consistent(&[], once);
    site.cluster.wait_for_equal_hashes(SETTLE);
}

/// Members of two versions panic on a request, so they exit. The operator then decides to skip the entry.
#[test]
fn request_that_panics_on_two_versions_is_skipped_manually() {
    let [status, why, folder, leave_out] = commands("A request that raftq fails on");
    let cluster = Cluster::builder().configure();
    let set_version = |id: u64, version: u64| {
        cluster.node(id).set_shell_prelude(&format!("export RAFTQ_TEST_VERSION={version}+panics"));
    };
    for (id, version) in [(1, 1), (2, 1), (3, 2)] {
        set_version(id, version);
    }
    cluster.start_all();
    cluster.settle();

    let session = Session::new(&cluster, "panics");
    let stuck = session.submit(&session.task(1));
    let cancel = Call::post(&format!("/v1/jobs/{stuck}/cancel"), &json!({}));
    // The leader exits without a response, unless it is so slow that the request times out first.
    if let Ok(response) = session.client.attempt(&cancel) {
        assert_eq!(response.status, 504);
    }
    eventually("no majority is left", SETTLE, || {
        (cluster.nodes.iter().filter(|node| node.exited().is_some()).count() > 1).then_some(())
    });
    cluster.kill_all();

    let failed_entry = |log: &str| {
        let line = log.lines().find(|line| line.contains("cannot skip it"))?;
        Some(line.split_once("entry=")?.1.split(' ').next()?.to_owned())
    };
    let entry = cluster.nodes.iter().find_map(|node| failed_entry(&node.log())).expect("a node logs the failed entry");
    for node in &cluster.nodes {
        set_version(node.id, 2);
        let config = node.config_path().display().to_string();
        for command in [&folder, &leave_out] {
            let command = command.replace("81234", &entry);
            run_example(&cluster, &command.replace("/etc/raftq/node.toml", &config));
        }
    }

    cluster.heal();
    assert_eq!(session.status(stuck), "queued", "nobody has canceled it");
    for node in &cluster.nodes {
        let agreed = || node.log().contains("all members run the same version").then_some(());
        eventually("the nodes know that they run the same version", SETTLE, agreed);
    }

    // With identical versions, the nodes skip such entries automatically.
    assert!(session.claim().is_none());
    for (command, expected_text) in [
        (status, format!("Postponed after an internal error: job {stuck}.")),
        (format!("{why} {stuck}"), "postponed after an internal error".to_owned()),
    ] {
        let stdout = run_example(&cluster, &command).stdout;
        let stdout = stdout.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(stdout.contains(&expected_text), "{stdout}");
    }
}
