//! Automatic renewal, the rotation of the CAs, and their adoption by a cluster with an offline CA.

use std::{fs, path::Path};

use serde_json::Value;

use crate::harness::{
    Cli, Load, SETTLE,
    docs::examples::console_blocks,
    eventually,
    joined::{BackgroundProcesses, JoinedCluster},
    tls::{ca_file, start_tls_cluster},
    tokens::create_admin_token,
};

const PAGE: &str = "docs/operations/certificates.md";

fn documented(heading: &str) -> Vec<String> {
    let blocks = console_blocks(PAGE, &format!("\n## {heading}\n"));
    blocks.into_iter().flatten().map(|example| example.command).collect()
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn now_ms() -> u64 {
    std::time::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis() as u64
}

/// Returns when the last of the current worker tokens and the responding node's certificate expires.
fn last_expiry(cluster: &JoinedCluster) -> u64 {
    let tokens = cluster.json("raftq --json token list")["tokens"].clone();
    let workers = tokens.as_array().into_iter().flatten().filter(|token| token["purpose"] == "worker");
    let certificate = cluster.json("raftq --json cluster status")["tls"]["certificates_end_at"]["api"].as_u64();
    workers.map(|token| token["expires_at"].as_u64()).chain([certificate]).max().flatten().expect("they expire")
}

/// Returns one line of each key that the first node has.
fn key_lines(cluster: &JoinedCluster) -> Vec<String> {
    let keyring = read(&cluster.path("m1/data/pki/keyring.json")).replace("\\n", "\n");
    let keys = keyring + &read(&cluster.path("m1/data/pki/peer.key"));
    let lines = keys.split("BEGIN PRIVATE KEY-----").skip(1).map(|key| key.trim().lines().nth(1).expect("a long key"));
    lines.map(str::to_owned).collect()
}

#[test]
fn renew_and_rotate_under_load_fails_no_request() {
    let cluster = JoinedCluster::init("36s");
    cluster.grow();
    let mut keys = key_lines(&cluster);
    let first_expiry = last_expiry(&cluster);
    let load = cluster.load();
    load.wait_for_progress();

    let [one_step, prepare, finish, ..] = &documented("Rotating the CAs")[..] else { panic!("steps are missing") };
    cluster.run("raftq cluster ca > old-ca.pem");
    cluster.run(prepare);
    assert_eq!(read(&cluster.path("api-ca.pem")).matches("BEGIN CERTIFICATE").count(), 2);
    assert_same_problems(&cluster, "rotate-ca --finish");
    load.wait_for_progress();
    assert!(cluster.shell(finish).run_ok().stderr.contains("save pki/keyring.json"));
    load.wait_for_progress();
    keys.extend(key_lines(&cluster));
    cluster.run("raftq --ca api-ca.pem list");
    let outdated = cluster.shell("raftq --ca old-ca.pem list").run();
    assert!(outdated.stderr.contains("not signed by any CA"), "{outdated:?}");

    // A worker that is offline stops a rotation before the old CAs are given up.
    // The pause keeps it from dying with a job of the load, which would then wait for the lease to expire.
    cluster.run("raftq pause default --wait");
    let late = cluster.json("$(raftq cluster join-command --worker) --json --dir w2");
    cluster.kill("w2");
    cluster.run("raftq resume default");
    let late = late["token"].as_str().unwrap();
    cluster.run(prepare);
    let waiting = cluster.shell(&finish.replace("--finish", "--finish --timeout 1s")).run();
    assert_eq!(waiting.code, 6, "{waiting:?}");
    cluster.run("raftq --ca api-ca.pem list");
    cluster.run(&format!("raftq token revoke {late}"));
    cluster.run(one_step);
    keys.extend(key_lines(&cluster));

    eventually("the first certificates and tokens have expired", 3 * SETTLE, || {
        load.wait_for_progress();
        (now_ms() > first_expiry).then_some(())
    });
    load.wait_for_progress();
    load.end();
    assert!(last_expiry(&cluster) > first_expiry);

    cluster.run("raftq cluster snapshot && raftq --timeout 60s cluster backup --out backup.raftq");
    fs::write(cluster.path("m1/data/pki/searched"), keys.join("\n")).unwrap();
    let search = "grep -rlF -D skip -f m1/data/pki/searched";
    assert!(cluster.run(&format!("{search} m2/data/pki")).contains("keyring.json"), "the search finds keys");
    assert_eq!(cluster.shell(&format!("{search} --exclude-dir pki .")).run().stdout, "");
}

/// Checks that both status commands list a problem with this text.
fn assert_same_problems(cluster: &JoinedCluster, text: &str) {
    for command in ["status", "cluster status"] {
        let problems = cluster.json(&format!("raftq --json {command}"))["problems"].to_string();
        assert!(problems.contains(text), "{command}: {problems}");
    }
}

#[test]
fn start_after_expiry_or_move_recovers_or_says_what_to_run() {
    let cluster = JoinedCluster::init("20s");
    cluster.grow();
    cluster.await_voters(3);
    cluster.kill("w1");
    for machine in ["m1", "m2", "m3"] {
        cluster.kill(machine);
    }
    let expiry = now_ms() + 21_000;

    // Every node also gets another address.
    let moved = |id: u64| cluster.layout.node(id + 3);
    let member =
        |id: u64| format!("[[member]]\nid = {id}\napi = \"{}\"\npeer = \"{}\"\n", moved(id).api, moved(id).peer);
    let members: String = (1..=3).map(member).collect();
    for id in 1..=3 {
        let path = cluster.path(&format!("m{id}/node.toml"));
        let old = cluster.layout.node(id);
        let config = read(&path).replace(&old.api, &moved(id).api).replace(&old.peer, &moved(id).peer);
        let settings = config.split("[[member]]").next().unwrap_or_default();
        fs::write(path, format!("names = [\"queue.example.org\"]\n{settings}{members}")).unwrap();
    }
    let servers: Vec<&str> = (1..=3).map(|id| moved(id).api.as_str()).collect();
    for directory in ["m1/admin", "w1/worker/credentials"] {
        fs::write(cluster.path(directory).join("servers"), servers.join("\n")).unwrap();
    }

    eventually("everything has expired", 2 * SETTLE, || (now_ms() > expiry).then_some(()));
    for machine in ["m1", "m2", "m3"] {
        cluster.start_node(machine, "--paused");
    }
    eventually("the new addresses are recorded", 2 * SETTLE, || {
        let status: Value = serde_json::from_str(&cluster.shell("raftq --json cluster status").run().stdout).ok()?;
        status["members"]
            .as_array()?
            .iter()
            .map(|member| member["api"].as_str())
            .eq(servers.iter().copied().map(Some))
            .then_some(())
    });

    cluster.await_voters(3);
    assert_same_problems(&cluster, "All queues are paused");
    assert!(cluster.run("raftq certs show m2/data/pki").contains("queue.example.org"));
    cluster.run("raftq resume --all");

    let job = cluster.run("raftq submit -- true");
    let expired = cluster.shell("timeout 100 raftq worker --credentials w1/worker/credentials").run();
    assert_eq!(expired.code, 4, "{expired:?}");
    assert!(expired.stderr.contains("raftq cluster join-command --worker"), "{expired:?}");

    cluster.run("$(raftq cluster join-command --worker) --dir w1");
    cluster.run(&format!("raftq --timeout 60s wait {job}"));
}

#[test]
fn adopt_offline_ca_renews_without_failed_request() {
    let cluster = start_tls_cluster();
    let _processes = BackgroundProcesses(cluster.directory().to_owned());
    let token = create_admin_token(&cluster, cluster.node(1));
    let variables = [("RAFTQ_CA", ca_file(&cluster)), ("RAFTQ_TOKEN_FILE", token)];
    let shell = |line: &str| Cli::in_shell("sh", line).client_of(&cluster).envs(&variables);

    let servers = cluster.servers().join(",");
    let client = variables.clone();
    let load = Load::start(move || {
        Cli::new(&["--timeout", "60s", "submit", "--wait", "--", "true"]).servers(&servers).envs(&client).run_ok();
    });
    load.wait_for_progress();

    for (line, message) in [
        ("raftq cluster join-command", "adopt-ca"),
        ("raftq certs init other --name prod && raftq cluster adopt-ca other", "did not sign"),
        ("RAFTQ_TOKEN_FILE= raftq cluster adopt-ca ca", "administrator"),
    ] {
        let rejected = shell(line).run();
        assert_ne!(rejected.code, 0, "{rejected:?}");
        assert!(rejected.stderr.contains(message), "{rejected:?}");
    }

    let adopt = format!("{} --lifetime 36s", documented("Adopting automatic renewal")[0]);
    shell(&adopt).run_ok();
    shell(&adopt).run_ok();
    let certificates: Vec<_> = cluster.nodes.iter().map(|node| node.data_dir().join("pki/api.pem")).collect();
    let adopted: Vec<String> = certificates.iter().map(|path| read(path)).collect();
    eventually("every node has renewed its certificate", 2 * SETTLE, || {
        load.wait_for_progress();
        certificates.iter().zip(&adopted).all(|(path, adopted)| read(path) != *adopted).then_some(())
    });

    cluster.node(2).terminate(SETTLE);
    cluster.node(2).start_with(&[]);
    load.wait_for_progress();
    load.end();
    shell("$(raftq cluster join-command --worker) --dir w1").run_ok();
    shell("raftq cluster rotate-ca").run_ok();
}
