//! Runs the runbooks on the cluster of the deployment guide, after the loss of the only machine with a login.

use crate::harness::{
    Fault, SETTLE,
    docs::operations::{commands, read_page},
    eventually,
    machines::Deployment,
    skip_unless_root,
};

/// The machine on which the operator works.
const DESK: usize = 2;
const WORKER: usize = 4;
const NODE_FILES: &str = "/var/lib/raftq /etc/raftq/node.toml";

type Runbook = (&'static str, fn(&Deployment));

/// Each runbook starts from the cluster that the previous one has repaired.
const RUNBOOKS: [Runbook; 7] = [
    ("One machine is down", replace_first_machine),
    ("A disk is full", fill_disks),
    ("A clock is wrong", skew_clock),
    ("A duplicate node is running", clone_and_move_node),
    ("A file is corrupt", corrupt_log),
    ("A request that raftq fails on", skip_panicking_request),
    ("Two of three are down", lose_majority),
];

#[test]
fn follow_every_runbook_without_first_machine_restores_service() {
    let page = read_page("docs/operations/runbooks.md");
    let headings = page.lines().filter_map(|line| line.strip_prefix("## "));
    let untested: Vec<&str> = headings.filter(|heading| RUNBOOKS.iter().all(|(name, _)| name != heading)).collect();
    assert_eq!(untested, ["Other failures"]);
    if skip_unless_root() {
        return;
    }

    let site = Deployment::install(6);
    site.enable_faults(&[2, 3]);
    site.follow_guide();
    site.destroy(1);

    for (heading, follow) in RUNBOOKS {
        println!("## {heading}");
        follow(&site);
    }
    remove_node(&site);
}

fn await_referral(site: &Deployment, heading: &str) {
    let [status] = commands("Runbooks");
    site.await_output(DESK, &status, &format!("docs/operations/runbooks.md, `{heading}`"));
}

/// Prints a join command, and runs it on `machine` with the documented flags.
fn join(site: &Deployment, machine: usize, [print, documented]: &[String; 2]) {
    let printed = site.run(DESK, print).stdout;
    site.run(machine, &documented.replace("raftq join SERVERS node-TOKEN", printed.trim()));
}

fn replace_first_machine(site: &Deployment) {
    await_referral(site, "One machine is down");
    join(site, 5, &commands("One machine is down"));
    site.assert_serves(&[2, 3, 5]);
}

fn fill_disks(site: &Deployment) {
    const FULL: Fault = Fault::LowSpace(64 << 20);
    const SUBMIT: &str = "sudo raftq submit --queue later -- true && echo accepted";
    let steps: [String; 3] = commands("A disk is full");
    [2, 3].into_iter().for_each(|machine| site.fail(machine, FULL));
    await_referral(site, "A disk is full");

    for step in &steps {
        site.run(DESK, step);
    }

    [2, 3].into_iter().for_each(|machine| site.clear_fault(machine, FULL));
    site.await_output(DESK, SUBMIT, "\naccepted");
}

fn skew_clock(site: &Deployment) {
    // By this clock, all certificates have expired.
    const AHEAD: Fault = Fault::ClockAhead(400 * 86_400);
    let [status, transfer] = commands("A clock is wrong");
    site.run(DESK, &format!("{transfer} 3"));
    site.fail(3, AHEAD);
    site.await_output(DESK, &status, "`A clock is wrong`");

    site.run(DESK, &transfer);
    assert_ne!(site.run(DESK, &format!("{status} --json")).json()["leader"]["id"], 3);
    site.clear_fault(3, AHEAD);
}

fn clone_and_move_node(site: &Deployment) {
    let [add, status] = commands("A duplicate node is running");
    site.run(3, "sudo systemctl stop raftq");
    site.copy(3, 6, NODE_FILES);
    site.run(3, "sudo systemctl start raftq");
    site.assert_serves(&[3, 2, 5]);

    site.run(6, "sudo systemctl start raftq");
    site.await_log(6, "`A duplicate node is running`");
    site.destroy(6);

    site.run(3, "sudo systemctl stop raftq");
    site.copy(3, 6, NODE_FILES);
    site.destroy(3);
    join(site, 6, &commands("Move a node"));
    site.run(DESK, &format!("{add} 3 --api 10.0.0.6:7401 --peer 10.0.0.6:7501"));
    site.run(DESK, &status);
    site.assert_serves(&[2, 5, 6]);
}

fn corrupt_log(site: &Deployment) {
    let [] = commands("A file is corrupt");
    let [stop, move_aside, print, paste] = commands("Replace a node");
    site.run(6, &stop);
    site.run(6, "sudo for file in /var/lib/raftq/log/*.log; do yes | dd of=$file count=64 conv=notrunc; done");
    site.run(6, "sudo systemctl start raftq");
    site.await_log(6, "`A file is corrupt`");

    site.run(6, &stop);
    site.run(6, &move_aside);
    join(site, 6, &[print, paste]);
    site.assert_serves(&[2, 5, 6]);
}

fn skip_panicking_request(site: &Deployment) {
    const NODES: [usize; 3] = [2, 5, 6];
    let [status, why, create_directory, leave_out] = commands("A request that raftq fails on");
    let restart_as = |machine: usize, version: usize| {
        site.set_variables(machine, &format!("RAFTQ_TEST_VERSION={version}+panics"));
        site.run(machine, "sudo systemctl kill raftq && systemctl start raftq");
    };
    NODES.into_iter().for_each(|machine| restart_as(machine, machine));
    site.assert_serves(&NODES);

    let job = site.run(DESK, "sudo raftq submit --queue panics -- true").stdout;
    assert_ne!(site.attempt(DESK, &format!("sudo raftq --timeout 3s cancel {job}")).code, 0);
    let entry = eventually("a node logs the entry", SETTLE, || {
        let lines =
            NODES.map(|machine| site.attempt(machine, "sudo grep 'cannot skip it' /run/raftq.log").stdout).concat();
        Some(lines.split_once("entry=")?.1.split_whitespace().next()?.to_owned())
    });

    for machine in NODES {
        site.run(machine, "sudo systemctl kill raftq");
        site.run(machine, &create_directory);
        site.run(machine, &leave_out.replace("81234", &entry));
    }
    NODES.into_iter().for_each(|machine| restart_as(machine, 1));
    site.assert_serves(&NODES);
    site.run(DESK, &status);
    site.run(DESK, &format!("{why} {job}"));
}

fn lose_majority(site: &Deployment) {
    let [recover, list, resume] = commands("Two of three are down");
    site.destroy(5);
    site.destroy(6);
    await_referral(site, "Two of three are down");

    let advice = site.run(DESK, &recover).stderr;
    assert!(advice.contains("raftq cluster join-command"), "{advice}");
    assert!(!advice.contains("cluster add"), "{advice}");
    assert!(site.run(DESK, &list).stdout.contains("later"));
    site.run(DESK, &resume);

    [3, 5].into_iter().for_each(|machine| join(site, machine, &commands("Add a node")));
    site.assert_serves(&[2, 3, 5]);
}

fn remove_node(site: &Deployment) {
    let [remove] = commands("Remove a node");
    let id = site.run(5, "sed -n 's/^id = //p' /etc/raftq/node.toml").stdout;
    let advice = site.run(3, &remove.replace('4', id.trim())).stderr;
    assert!(advice.contains("raftq cluster rotate-ca"), "{advice}");

    site.await_log(5, "removed from the cluster;");
    site.run(5, "sudo test ! -e /var/lib/raftq/pki/keyring.json");
    site.run(5, "sudo systemctl stop raftq && systemctl start raftq");
    site.await_log(5, "raftq cluster join-command");
}

#[test]
fn restore_with_saved_keys_resumes_untouched_clients() {
    if skip_unless_root() {
        return;
    }
    let page = read_page("docs/operations/backup.md");
    let documented = |part: &str| page.lines().find(|line| line.contains(part)).expect("the page has the command");
    let restore = documented("sudo raftq cluster init");
    let application =
        "sudo raftq --server 10.0.0.2:7401,10.0.0.1:7401 --ca api-ca.pem --token-file ci-token --timeout 60s";

    let site = Deployment::install(4);
    assert!(site.follow_guide().contains("/var/lib/raftq/pki/keyring.json"));
    let [ca, token] = commands("Connect applications");
    site.run(DESK, &format!("sudo {ca} && {token}"));
    assert_eq!(site.run(DESK, "sudo stat -c %a ci-token").stdout, "600\n");
    site.copy(DESK, WORKER, "api-ca.pem ci-token");
    let saved_job = site.run(WORKER, &format!("{application} submit --queue later -- true")).stdout;

    site.run(DESK, documented("> keyring.json"));
    site.run(DESK, "sudo raftq cluster backup --out queue.raftq");
    site.copy(DESK, 1, "keyring.json queue.raftq");
    (1..=3).for_each(|machine| site.destroy(machine));

    site.assert_fails(1, &restore.replace("keyring.json", "/etc/passwd"), "invalid --keys");
    site.assert_fails(1, &restore.replace("queue.raftq", "/etc/passwd"), "as a backup");
    site.run(1, "sudo test ! -e /var/lib/raftq");

    // Nothing restarts the worker on these machines, so it must never have been rejected.
    let printed = site.run(1, restore).stdout;
    site.run(1, "raftq resume --all");
    site.run(WORKER, &format!("{application} show {saved_job}"));
    site.run(WORKER, &format!("{application} submit --cwd / --wait -- true"));

    site.assert_fails(1, restore, "already has a cluster");
    site.run(2, printed.lines().find(|line| line.contains(" node-")).expect("a join command"));
    site.assert_serves(&[1, 2]);
}
