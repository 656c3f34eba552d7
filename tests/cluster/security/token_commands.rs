//! Tests of the CLI commands that store, renew and revoke tokens, and of the effects on a revoked user's jobs.

use std::{
    fs::{self, File, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::harness::{
    BINARY, Cli, Cluster, Node, Process, SETTLE, eventually,
    process_table::{processes_with, unique_marker},
    tokens::{create_admin_token, save_token, with_token},
};

/// Starts a cluster that requires tokens. Also returns the path of an administrator's token.
fn start_cluster_with_tokens() -> (Cluster, PathBuf) {
    let cluster = Cluster::of_one();
    let ops = create_admin_token(&cluster, cluster.node(1));
    assert_eq!(with_token(&cluster, &ops, &["auth", "require", "--same-user"]).0, Some(0));
    (cluster, ops)
}

fn text(path: &Path) -> &str {
    path.to_str().expect("the path is UTF-8")
}

fn socket(node: &Node) -> String {
    format!("unix:{}", node.data_dir().join("admin.sock").display())
}

fn job(cluster: &Cluster, ops: &Path, id: &str) -> Value {
    serde_json::from_str(&with_token(cluster, ops, &["show", id, "--json"]).1).expect("the text is JSON")
}

#[test]
fn login_stores_token_and_errors_report_its_source() {
    let (cluster, ops) = start_cluster_with_tokens();
    // The token's user differs from the local account.
    let ci = save_token(&cluster, "ci", with_token(&cluster, &ops, &["token", "create", "ci", "--role", "submit"]));
    let home = cluster.directory().join("home");
    let raftq = |arguments: &[&str], input: Stdio| {
        let output = Cli::new(arguments).client_of(&cluster).env("XDG_CONFIG_HOME", &home).stdin(input).run();
        (Some(output.code), output.stderr)
    };

    let (code, printed) = raftq(&["login"], File::open(&ci).expect("the file exists").into());
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("logged in as ci"), "{printed}");
    assert_eq!(raftq(&["submit", "--", "true"], Stdio::null()).0, Some(0));

    // `RAFTQ_TOKEN` overrides the stored token, and `RAFTQ_TOKEN_FILE` overrides both.
    let administrator = fs::read_to_string(&ops).expect("the file exists");
    for (user, variables) in [
        ("ci", &[][..]),
        ("ops", &[("RAFTQ_TOKEN", administrator.trim())][..]),
        ("ops", &[("RAFTQ_TOKEN", "none"), ("RAFTQ_TOKEN_FILE", text(&ops))][..]),
    ] {
        let environment = [&[("XDG_CONFIG_HOME", text(&home))][..], variables].concat();
        let (_, stdout) = Process::output_with(&cluster, &environment, &["auth", "--json"]);
        let stdout: Value = serde_json::from_str(&stdout).unwrap();
        assert_eq!(stdout["you"]["user"], user, "{variables:?}");
    }

    let (code, printed) = raftq(&["--token-file", text(&ops), "token", "revoke", "ci"], Stdio::null());
    assert_ne!(code, Some(0), "{printed}");
    assert!(printed.contains("ci is a user; pass a token's ID"), "{printed}");

    let id = fs::read_to_string(&ci).expect("the file exists")[6..14].to_owned();
    assert_eq!(with_token(&cluster, &ops, &["token", "revoke", &id]).0, Some(0));
    let (code, printed) = raftq(&["submit", "--", "true"], Stdio::null());
    assert_eq!(code, Some(4), "{printed}");
    assert!(printed.contains(&format!("the token {id} (ci) was revoked on ")), "{printed}");
    assert!(printed.contains(&format!("(the token is from {}", home.display())), "{printed}");
}

#[test]
fn worker_continues_with_renewed_token() {
    let (cluster, ops) = start_cluster_with_tokens();
    let file = save_token(&cluster, "w", with_token(&cluster, &ops, &["token", "create", "w", "--role", "work"]));
    let old = fs::read_to_string(&file).expect("the file exists")[6..14].to_owned();
    let worker = ["worker", "-q", "remote", "--slots", "1"];
    let worker = Process::start_with(&cluster, "worker", &[("RAFTQ_TOKEN_FILE", text(&file))], &worker);
    let submit = ["submit", "-q", "remote", "--wait", "--timeout", "60s", "--", "true"];
    assert_eq!(with_token(&cluster, &ops, &submit).0, Some(0));

    save_token(&cluster, "w", with_token(&cluster, &ops, &["token", "renew", &old]));
    let listed: Value = serde_json::from_str(&with_token(&cluster, &ops, &["token", "list", "--json"]).1).unwrap();
    let worker_tokens = listed["tokens"].as_array().unwrap().iter().filter(|token| token["user"] == "w");
    let ends: Vec<u64> = worker_tokens.filter_map(|token| token["expires_at"].as_u64()).collect();
    let days_apart = ends[0].abs_diff(*ends.last().unwrap()).div_ceil(86_400_000);
    assert_eq!(days_apart, 364, "the old one lives for a day: {listed}");

    assert_eq!(with_token(&cluster, &ops, &["token", "revoke", &old]).0, Some(0));
    assert_eq!(with_token(&cluster, &ops, &submit).0, Some(0));
    assert_eq!(worker.end_with(Signal::SIGTERM, Duration::from_secs(20)), Some(0));
}

/// A worker reports a finished job in the same request that claims the next job.
#[test]
fn worker_without_claim_permission_finishes_running_jobs() {
    let (cluster, ops) = start_cluster_with_tokens();
    for change in [&["renew", "--overlap", "0s"][..], &["edit", "--queue", "remote"]] {
        let file = save_token(&cluster, "w", with_token(&cluster, &ops, &["token", "create", "w", "--role", "work"]));
        let worker = ["worker", "-q", "remote,other", "--slots", "2"];
        let worker = Process::start_with(&cluster, "worker", &[("RAFTQ_TOKEN_FILE", text(&file))], &worker);
        let jobs = ["first", "second"].map(|name| {
            let end = cluster.directory().join(format!("{name}-{}", change[0]));
            let command = format!("until [ -e {} ]; do sleep 0.1; done", end.display());
            let (_, id) = with_token(&cluster, &ops, &["submit", "-q", "remote", "--shell", &command]);
            (id.trim().to_owned(), end)
        });
        let has_status = |id: &str, status: &str| (job(&cluster, &ops, id)["status"] == status).then_some(());
        for (id, _) in &jobs {
            eventually("the worker runs the job", SETTLE, || has_status(id, "running"));
        }

        let id = &fs::read_to_string(&file).expect("the file exists")[6..14];
        assert_eq!(with_token(&cluster, &ops, &[&["token"][..], change, &[id]].concat()).0, Some(0));
        for (id, end) in &jobs {
            fs::write(end, "").unwrap();
            eventually("the job succeeds", SETTLE, || has_status(id, "success"));
        }

        assert_ne!(worker.ended(SETTLE), Some(0), "a worker that cannot claim exits with an error");
    }
}

#[test]
fn revoke_with_flags_releases_or_cancels_jobs() {
    let (cluster, ops) = start_cluster_with_tokens();
    let create = |name: &str, role: &str| {
        let created = with_token(&cluster, &ops, &["token", "create", name, "--role", role]);
        save_token(&cluster, name, created)
    };
    let ci = create("ci", "submit");
    let worker_token = create("builder", "work");
    let id = |file: &Path| fs::read_to_string(file).expect("the file exists")[6..14].to_owned();

    let environment = [("RAFTQ_TOKEN_FILE", text(&worker_token))];
    let worker = ["worker", "-q", "remote", "--slots", "1", "--lease", "10m"];
    let _worker = Process::start_with(&cluster, "worker", &environment, &worker);

    let mark = unique_marker();
    // The command writes continuously, so its worker contacts the cluster soon.
    let command = format!("while echo {mark}; do sleep 1; done");
    let (_, job_id) = with_token(&cluster, &ci, &["submit", "-q", "remote", "--shell", &command]);
    let job_id = job_id.trim();
    eventually("the worker runs it", SETTLE, || (job(&cluster, &ops, job_id)["status"] == "running").then_some(()));

    assert_eq!(with_token(&cluster, &ops, &["token", "revoke", "--release", &id(&worker_token)]).0, Some(0));
    assert_eq!(job(&cluster, &ops, job_id)["status"], "queued", "long before its lease would have ended");
    eventually("the worker kills the command", SETTLE, || processes_with(&mark).is_empty().then_some(()));

    assert_eq!(with_token(&cluster, &ops, &["token", "revoke", "--cancel-jobs", &id(&ci)]).0, Some(0));
    assert_eq!(job(&cluster, &ops, job_id)["status"], "canceled");
}

/// In an emergency, an operator revokes the token first and cleans up later.
#[test]
fn revoke_user_after_token_releases_leases() {
    let (cluster, ops) = start_cluster_with_tokens();
    let worker_token =
        save_token(&cluster, "builder", with_token(&cluster, &ops, &["token", "create", "builder", "--role", "work"]));
    let (_, job_id) = with_token(&cluster, &ops, &["submit", "-q", "remote", "--sleep", "600"]);
    let worker = ["worker", "-q", "remote", "--slots", "1", "--lease", "10m"];
    let worker = Process::start_with(&cluster, "worker", &[("RAFTQ_TOKEN_FILE", text(&worker_token))], &worker);
    let status = || job(&cluster, &ops, job_id.trim())["status"].clone();
    eventually("the worker runs it", SETTLE, || (status() == "running").then_some(()));

    worker.pause();
    let id = &fs::read_to_string(&worker_token).expect("the file exists")[6..14];
    assert_eq!(with_token(&cluster, &ops, &["token", "revoke", id]).0, Some(0));
    assert_eq!(status(), "running");

    assert_eq!(with_token(&cluster, &ops, &["token", "revoke", "--user", "builder"]).0, Some(0));
    assert_eq!(status(), "queued");
}

#[test]
fn bootstrap_uses_token_file_and_restore_can_omit_tokens() {
    let cluster = Cluster::builder().nodes(1).configure();
    let node = cluster.node(1);
    let (code, token) = Process::output(&cluster, &["token", "draw"]);
    let first = save_token(&cluster, "first", (code, token));
    let program = cluster.directory().join("raftq");
    let script = format!("#!/bin/sh\nRAFTQ_BOOTSTRAP_TOKEN_FILE='{}' exec {BINARY} \"$@\"\n", first.display());
    fs::write(&program, script).unwrap();
    fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
    node.set_program(Some(&program));

    node.start();
    cluster.settle();
    let (_, stdout) = with_token(&cluster, &first, &["auth", "--json"]);
    let auth: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!(auth["you"]["user"], "bootstrap", "{auth}");
    assert_eq!(auth["you"]["roles"], json!(["admin"]), "{auth}");

    // The file is ignored once the cluster exists.
    fs::write(&first, "nothing").unwrap();
    node.terminate(SETTLE);
    node.start();
    eventually("the node says so", SETTLE, || node.log().contains("ignored, because the cluster exists").then_some(()));

    let backup = cluster.directory().join("backup");
    cluster.settle();
    let on_node = |arguments: &[&str]| {
        let (code, stdout) = Process::output(&cluster, &[&["--server", &socket(node)][..], arguments].concat());
        assert_eq!(code, Some(0), "{arguments:?}");
        stdout
    };
    let revoked_token = on_node(&["token", "create", "gone", "--role", "read"]);
    on_node(&["cluster", "backup", "--out", text(&backup)]);
    on_node(&["token", "revoke", &revoked_token[6..14]]);

    let tokens_after = |flags: &[&str]| {
        let new = Cluster::builder().nodes(1).configure();
        new.node(1).start_with(&[]);
        let server = socket(new.node(1));
        let restore = ["--server", &server, "cluster", "restore", text(&backup)];
        eventually("the node asks for a choice", SETTLE, || {
            Cli::new(&restore).run().stderr.contains("restore them with --keep-tokens").then_some(())
        });
        Cli::new(&[&restore[..], flags].concat()).run_ok();
        let (_, known) = Process::output(&new, &["--server", &server, "token", "list", "--json"]);
        serde_json::from_str::<Value>(&known).unwrap()["tokens"].clone()
    };

    assert_eq!(tokens_after(&["--no-tokens"]), json!([]));
    let known = tokens_after(&["--keep-tokens"]);
    let is_valid = |token: &Value| token["name"] == "gone" && token["revoked_at"].is_null();
    assert!(known.as_array().is_some_and(|known| known.iter().any(is_valid)), "{known}");
}

#[test]
fn token_edit_changes_roles_and_revoke_user_stops_all_work() {
    let (cluster, ops) = start_cluster_with_tokens();
    let op = save_token(&cluster, "op", with_token(&cluster, &ops, &["token", "create", "op", "--role", "read"]));
    let id = fs::read_to_string(&op).expect("the file exists")[6..14].to_owned();
    let schedule = ["schedule", "add", "hourly", "--every", "1h", "--cwd", "/", "--", "true"];
    assert_ne!(with_token(&cluster, &op, &schedule).0, Some(0), "he may only look");
    assert_eq!(with_token(&cluster, &ops, &["token", "edit", &id, "--role", "operate"]).0, Some(0));
    assert_eq!(with_token(&cluster, &op, &schedule).0, Some(0));
    let (_, job_id) = with_token(&cluster, &op, &["submit", "-q", "remote", "--", "true"]);
    let (_, stdout) = with_token(&cluster, &op, &["auth"]);
    assert!(stdout.contains("op"), "{stdout}");
    assert!(stdout.contains("operate"), "{stdout}");
    assert!(stdout.contains("limits"), "{stdout}");

    assert_eq!(with_token(&cluster, &ops, &["token", "revoke", "--user", "op"]).0, Some(0));
    assert_ne!(with_token(&cluster, &op, &["list"]).0, Some(0));
    assert_eq!(job(&cluster, &ops, job_id.trim())["status"], "canceled");
    let (_, hourly) = with_token(&cluster, &ops, &["schedule", "show", "hourly", "--json"]);
    assert!(hourly.contains(r#""paused":true"#), "{hourly}");

    let revoked_token =
        save_token(&cluster, "gone", with_token(&cluster, &ops, &["token", "create", "gone", "--role", "operate"]));
    let nightly = ["schedule", "add", "nightly", "--every", "1h", "--cwd", "/", "--", "true"];
    assert_eq!(with_token(&cluster, &revoked_token, &nightly).0, Some(0));
    let id = &fs::read_to_string(&revoked_token).expect("the file exists")[6..14];
    let (code, printed) = Process::stderr(&cluster, &["--token-file", text(&ops), "token", "revoke", id]);
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("can no longer call raftq or submit jobs: 1 schedule (nightly)"), "{printed}");
    let (_, printed) = Process::stderr(&cluster, &["--token-file", text(&ops), "token", "revoke", "--user", "gnoe"]);
    assert!(printed.contains("gnoe has no tokens"), "{printed}");
}

#[test]
fn backup_role_permits_only_backups() {
    let (cluster, ops) = start_cluster_with_tokens();
    let create = |name: &str, role: &str| {
        save_token(&cluster, name, with_token(&cluster, &ops, &["token", "create", name, "--role", role]))
    };
    let vault = create("vault", "backup");
    let operator = create("operator", "operate");
    let file = cluster.directory().join("queue.raftq");

    assert_ne!(with_token(&cluster, &operator, &["cluster", "backup", "--out", text(&file)]).0, Some(0));
    assert_eq!(with_token(&cluster, &vault, &["cluster", "backup", "--out", text(&file)]).0, Some(0));
    assert_eq!(Process::output(&cluster, &["cluster", "verify", text(&file)]).0, Some(0));

    for command in [&["list"][..], &["submit", "--", "true"], &["token", "list"], &["cluster", "restore", text(&file)]]
    {
        assert_ne!(with_token(&cluster, &vault, command).0, Some(0), "{command:?}");
    }
    assert_ne!(with_token(&cluster, &ops, &["token", "create", "part", "--role", "backup", "--queue", "a"]).0, Some(0));
}

#[test]
fn restore_into_cluster_that_requires_tokens_sends_the_token() {
    let old = Cluster::of_one();
    let backup = old.directory().join("backup");
    assert_eq!(Process::output(&old, &["cluster", "backup", "--out", text(&backup)]).0, Some(0));

    let (new, ops) = start_cluster_with_tokens();
    let restore = ["cluster", "restore", text(&backup)];
    assert_ne!(Process::output(&new, &restore).0, Some(0));
    let restored = Cli::new(&restore).client_of(&new).env("RAFTQ_TOKEN_FILE", &ops).run_ok();
    assert!(restored.stderr.contains("replaced the cluster's tokens"), "{restored:?}");
}
