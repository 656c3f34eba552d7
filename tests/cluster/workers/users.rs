//! Tests of how a real node selects the user for a command, and what that user can access. The tests need root.

use std::{
    fs::{self, OpenOptions, Permissions},
    io::Write,
    os::unix::fs::{PermissionsExt, chown},
    path::{Path, PathBuf},
};

use nix::unistd::User;
use serde_json::Value;

use crate::harness::{Cluster, Process, SETTLE, eventually, skip_unless_root};

const SETTINGS: &str = "\n[commands]\nuser = \"daemon\"\nusers = [\"nobody\"]\n";

/// Starts a node that runs commands as other users. Returns `None` without root.
fn cluster() -> Option<Cluster> {
    if skip_unless_root() {
        return None;
    }
    let cluster = Cluster::builder().nodes(1).configure();
    fs::set_permissions(cluster.directory(), Permissions::from_mode(0o711)).expect("the test owns the file");
    let config = OpenOptions::new().append(true).open(cluster.node(1).config_path());
    config.and_then(|mut file| file.write_all(SETTINGS.as_bytes())).expect("the file is writable");
    cluster.start_all();
    cluster.settle();
    Some(cluster)
}

/// Runs a shell command as a job. Returns whether the job succeeded, and its output.
fn shell(cluster: &Cluster, token: &Path, flags: &[&str], line: &str) -> (bool, String) {
    let arguments = [&["submit", "--follow", "--cwd", "/"], flags, &["--shell", line]].concat();
    let token = [("RAFTQ_TOKEN_FILE", token.to_str().expect("the path is UTF-8"))];
    let token = if token[0].1.is_empty() { &token[..0] } else { &token[..] };
    let (code, printed) = Process::output_with(cluster, token, &arguments);
    (code == Some(0), printed.trim().to_owned())
}

fn owned_by(user: &str, path: PathBuf, text: &str) -> PathBuf {
    fs::write(&path, text).expect("the file is writable");
    fs::set_permissions(&path, Permissions::from_mode(0o400)).expect("the test owns the file");
    let user = User::from_name(user).expect("looked up").expect("known everywhere");
    chown(&path, Some(user.uid.as_raw()), None).expect("we are root");
    path
}

#[test]
fn command_as_other_user_cannot_access_node() {
    let Some(cluster) = cluster() else { return };
    let shell = |flags: &[&str], line: &str| shell(&cluster, Path::new(""), flags, line);
    assert_eq!(shell(&[], "id -un"), (true, "daemon".to_owned()));
    assert_eq!(shell(&["--run-as", "nobody"], "id -un"), (true, "nobody".to_owned()));

    let data = cluster.node(1).data_dir();
    let data = data.display();
    let node = cluster.node(1).pid().expect("it runs");
    for path in [format!("{data}/admin.sock"), format!("{data}/log"), format!("{data}/LOCK")] {
        assert!(fs::exists(&path).expect("we are root"), "{path}");
        assert!(shell(&[], &format!("! test -r {path} && ! test -w {path} && ! test -x {path}")).0, "{path}");
    }
    assert!(!shell(&[], &format!("ls {data}")).0);
    assert!(!shell(&[], &format!("cat /proc/{node}/environ")).0);

    let (code, refused) = Process::output(&cluster, &["submit", "--wait", "--json", "--run-as", "games", "--", "true"]);
    assert_ne!(code, Some(0), "{refused}");
    assert!(refused.contains("cannot run the command as games: this machine allows only daemon, nobody"), "{refused}");
}

#[test]
fn secrets_in_env_file_are_not_stored() {
    let Some(cluster) = cluster() else { return };
    let secret = format!("canary{:016x}", rand::random::<u64>());
    let file = cluster.directory().join("secrets.env");
    let file = owned_by("daemon", file, &format!("# for the test\nSECRET='{secret}'\nOWN=file\nRAFTQ_JOB_ID=0\n"));
    let path = file.to_str().unwrap();
    let shell = |flags: &[&str], line: &str| shell(&cluster, Path::new(""), flags, line);

    let outcome = shell(&["--env-file", path, "-e", "OWN=spec"], "echo ${#SECRET} $OWN $((RAFTQ_JOB_ID > 0))");
    assert_eq!(outcome, (true, "22 spec 1".to_owned()));
    assert!(!shell(&["--env-file", path, "--run-as", "nobody"], "true").0, "nobody can't read it");

    let everything = std::process::Command::new("grep").args(["-rl", &secret]).arg(cluster.directory()).output();
    let found = String::from_utf8(everything.expect("grep runs").stdout).unwrap();
    assert_eq!(found.trim(), path);
}

#[test]
fn token_run_as_determines_command_user() {
    let Some(cluster) = cluster() else { return };
    let socket = format!("unix:{}", cluster.node(1).data_dir().join("admin.sock").display());
    let create = |arguments: &[&str]| {
        let arguments = [&["--server", &socket, "token", "create"], arguments].concat();
        eventually("a token is made", SETTLE, || {
            let (code, token) = Process::output(&cluster, &arguments);
            let file = cluster.directory().join(arguments[4]);
            (code == Some(0)).then(|| fs::write(&file, token).map(|()| file).unwrap())
        })
    };

    let ops = create(&["ops", "--role", "admin"]);
    let ci = create(&["ci", "--role", "submit", "--role", "read", "--run-as", "nobody"]);
    let ops_token = [("RAFTQ_TOKEN_FILE", ops.to_str().unwrap())];
    let (_, listed) = Process::output_with(&cluster, &ops_token, &["token", "list", "--json"]);
    let listed: Value = serde_json::from_str(&listed).unwrap();
    assert!(
        listed["tokens"].as_array().is_some_and(|all| all.iter().any(|entry| entry["run_as"] == "nobody")),
        "{listed}"
    );

    // Commands cannot access the node's data, so `--same-user` is not required.
    assert_eq!(Process::output_with(&cluster, &ops_token, &["auth", "require"]).0, Some(0));
    assert_eq!(shell(&cluster, &ops, &[], "id -un"), (true, "daemon".to_owned()));
    assert_eq!(shell(&cluster, &ci, &[], "id -un"), (true, "nobody".to_owned()));
    assert_eq!(shell(&cluster, &ci, &["--run-as", "daemon"], "id -un"), (true, "nobody".to_owned()));
    let once = ["--unique", "who", "--once"];
    assert_eq!(shell(&cluster, &ci, &once, "id -un"), (true, "nobody".to_owned()));

    let child = r#"echo '{"shell": "id -un", "run_as": "daemon", "name": "child"}' > $RAFTQ_JOBS_FILE"#;
    assert!(shell(&cluster, &ci, &[], child).0);
    let printed = eventually("the child has run", SETTLE, || {
        let (_, jobs) = Process::output_with(&cluster, &ops_token, &["list", "--json"]);
        let jobs: Value = serde_json::from_str(&jobs).ok()?;
        let id =
            jobs["jobs"].as_array()?.iter().find(|job| job["name"] == "child" && job["status"] == "success")?["id"]
                .to_string();
        Some(Process::output_with(&cluster, &ops_token, &["show", &id]).1)
    });
    assert!(printed.contains("nobody"), "{printed}");
}
