//! Tests of tokens with the CLI and with generic HTTP clients.

use std::{
    fs::{self, OpenOptions},
    io::Write,
    path::Path,
    process::Command,
};

use serde_json::json;

use crate::harness::{
    BINARY, Call, Cluster, Node, Process, SETTLE, Tier, cache_directory, eventually, skip,
    tokens::{create_admin_token, save_token, with_token},
};

/// Starts a cluster that logs at trace level.
fn talkative() -> Cluster {
    let cluster = Cluster::builder().configure();
    for node in &cluster.nodes {
        let file = OpenOptions::new().append(true).open(node.config_path());
        file.and_then(|mut file| file.write_all(b"\n[log]\nlevel = \"trace\"\n")).expect("the file is writable");
    }
    cluster.start_all();
    cluster.settle();
    cluster
}

/// Submits a job with a POST request. `requests` drops the token when it is redirected to another port.
const PYTHON: &str = "
import os, requests
answer = requests.post(os.environ['URL'], data=os.environ['JOB'], headers={
    'authorization': 'Bearer ' + os.environ['TOKEN'].strip(), 'content-type': 'application/json'})
answer.raise_for_status()
print(answer.text)";
const CURL: &str = r#"
curl -sSL --fail-with-body -H "authorization: Bearer $TOKEN" -H 'content-type: application/json' -d "$JOB" "$URL""#;

#[test]
fn write_through_follower_with_any_client_leaks_no_secret() {
    let cluster = talkative();
    let followers: Vec<String> = cluster.followers().iter().map(|node| node.api.clone()).collect();
    let node = cluster.followers()[0];
    let ops = create_admin_token(&cluster, node);
    let own_user = format!("unix:{}", nix::unistd::geteuid());
    eventually("the node logs who created the token", SETTLE, || node.log().contains(&own_user).then_some(()));
    let created = with_token(&cluster, &ops, &["token", "create", "ci", "--role", "submit", "--queue", "guarded"]);
    let ci = save_token(&cluster, "ci", created);

    let (code, printed) = Process::stderr(&cluster, &["auth", "require"]);
    assert_eq!(code, Some(4), "{printed}");
    assert!(printed.contains("locked out"), "{printed}");
    assert_eq!(with_token(&cluster, &ops, &["auth", "require", "--same-user"]).0, Some(0));
    assert_eq!(with_token(&cluster, &ci, &["submit", "-q", "elsewhere", "--", "true"]).0, Some(4), "out of reach");

    let canary = |name: &str| format!("{name}{:016x}", rand::random::<u64>());
    let [env, query] = ["env", "query"].map(canary);
    let job = format!(r#"{{"queue":"guarded","ops":[{{"shell":"true","env":{{"KEY":"{env}"}}}}]}}"#);
    let variable = format!("KEY={env}");
    assert_eq!(with_token(&cluster, &ci, &["submit", "-q", "guarded", "-e", &variable, "--", "true"]).0, Some(0));
    let mut jobs = 1;

    // The Python environment of `scripts/test` has the `requests` library.
    let python = cache_directory().unwrap_or_default().join("python/bin/python3");
    for (program, script) in [(Path::new("/bin/sh"), CURL), (&python, PYTHON)] {
        if !program.exists() {
            skip(Tier::All, &format!("{} is missing", program.display()));
            continue;
        }

        for follower in &followers {
            let output = Command::new(program)
                .args(["-c", script])
                .env("TOKEN", fs::read_to_string(&ci).expect("the file exists").trim())
                .env("JOB", &job)
                .env("URL", format!("http://{follower}/v1/jobs"))
                .output()
                .expect("it starts");

            let printed = String::from_utf8_lossy(&output.stdout);
            assert!(output.status.success(), "{script}: {printed}{output:?}");
            assert!(printed.contains(r#""id":"#), "{script}: {printed}{output:?}");
            jobs += 1;
        }
    }

    let response = cluster.client().get(&format!("/v1/jobs?name={query}"));
    response.assert_error(401, "unauthorized");

    let secret = fs::read_to_string(&ci).expect("the file exists")[15..40].to_owned();
    let canaries = [&env, &query, &secret];
    let token = format!("Bearer {}", fs::read_to_string(&ops).expect("the file exists").trim());
    for path in ["/metrics", "/v1/jobs", "/v1/failures", "/v1/stats", "/v1/auth", "/v1/tokens", "/v1/workers"] {
        let shown = cluster.client().call(Call::get(path).header("authorization", &token));
        assert_eq!(shown.status, 200, "{path}");
        assert_eq!(tells(&shown.text, &canaries), None, "{path}");
    }
    let (code, events) =
        with_token(&cluster, &ops, &["events", "--json", "--from", "0.0", "--count", &jobs.to_string()]);
    assert_eq!(code, Some(0));
    assert_eq!(tells(&events, &canaries), None);
    for node in &cluster.nodes {
        assert_eq!(tells(&node.log(), &canaries), None);
    }

    let backup = cluster.directory().join("backup");
    let path = backup.to_str().unwrap();
    assert_eq!(with_token(&cluster, &ops, &["cluster", "backup", "--out", path]).0, Some(0));
    is_stored_nowhere(&cluster, &secret, &backup);
    assert!(has(&fs::read(&backup).expect("the file exists"), &env), "jobs are not encrypted");

    let arguments = ["--token-file", ci.to_str().unwrap(), "cluster", "backup", "--out", "refused"];
    let (code, stderr) = Process::stderr(&cluster, &arguments);
    assert_eq!(code, Some(4), "{stderr}");
    assert!(stderr.contains("the role backup"), "{stderr}");

    // This is the risk that `--same-user` accepted above.
    let socket = node.data_dir().join("admin.sock");
    let create = format!("{BINARY} --server unix:{} token create thief --role admin", socket.display());
    assert_eq!(with_token(&cluster, &ops, &["submit", "--wait", "--cwd", "/", "--shell", &create]).0, Some(0));
}

#[test]
fn partitioned_node_uses_last_known_tokens() {
    let cluster = Cluster::builder().wired().start();
    let leader = cluster.leader();
    let isolated = cluster.followers()[0];

    let ops = create_admin_token(&cluster, leader);
    let created = with_token(&cluster, &ops, &["token", "create", "reader", "--role", "read"]);
    let reader = save_token(&cluster, "reader", created);
    assert_eq!(with_token(&cluster, &ops, &["auth", "require", "--same-user"]).0, Some(0));
    let [ops, reader] = [ops, reader].map(|file| fs::read_to_string(file).expect("the file exists").trim().to_owned());

    let read = || {
        let call = Call::get("/v1/stats").header("raftq-consistency", "local");
        cluster.client_of(isolated).call(call.header("authorization", format!("Bearer {reader}"))).status
    };
    let anonymous_status = || cluster.client_of(isolated).get("/v1/stats").status;
    eventually("it asks for tokens too", SETTLE, || (anonymous_status() == 401).then_some(()));

    cluster.nodes.iter().filter(|node| node.id != isolated.id).for_each(|node| cluster.wires.cut(isolated.id, node.id));
    let revoke = Call::post(&format!("/v1/tokens/{}/revoke", &reader[6..14]), &json!({}));
    cluster.client_of(leader).call(revoke.header("authorization", format!("Bearer {ops}"))).ok();
    assert_eq!(read(), 200);

    cluster.wires.heal();
    eventually("it hears of the end", SETTLE, || (read() == 401).then_some(()));
}

fn has(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|part| part == text.as_bytes())
}

/// Returns the first line that contains any of the `canaries`.
fn tells<'t>(text: &'t str, canaries: &[&String]) -> Option<&'t str> {
    text.lines().find(|line| canaries.iter().any(|canary| line.contains(*canary)))
}

/// Checks that a token's secret appears in neither the data directories nor the backup.
fn is_stored_nowhere(cluster: &Cluster, secret: &str, backup: &Path) {
    let mut files = vec![backup.to_owned()];
    let mut directories: Vec<_> = cluster.nodes.iter().map(Node::data_dir).collect();
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).expect("the file exists") {
            let path = entry.expect("the entry is readable").path();
            if path.is_dir() {
                directories.push(path);
            } else if path.is_file() {
                files.push(path);
            }
        }
    }
    assert!(files.len() > 10);
    for file in files {
        // The node may have deleted the file since it was listed.
        let Ok(bytes) = fs::read(&file) else { continue };
        assert!(!has(&bytes, secret), "{} has the secret of a token", file.display());
    }
}
