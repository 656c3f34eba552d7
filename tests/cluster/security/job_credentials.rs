//! Commands that call raftq without any setup, in the pool and on workers.

use std::{
    fs::{self, OpenOptions, Permissions},
    io::Write,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use crate::harness::{
    BINARY, Cli, CliOutput, Cluster, Process, skip_unless_root,
    tls::{ca_file, start_tls_cluster},
    tokens::{create_admin_token, save_token},
};

/// Submits, awaits and merges jobs, and then prints who it is.
const SCRIPT: &str = r#"set -e
raftq submit -q inner -g part-$RAFTQ_JOB_ID --key one --shell 'echo 20 > $RAFTQ_RESULT_FILE' >/dev/null
raftq wait -g part-$RAFTQ_JOB_ID >/dev/null
raftq group show part-$RAFTQ_JOB_ID >/dev/null
raftq submit -q inner -d group:part-$RAFTQ_JOB_ID:succeeded --follow -- raftq inputs
raftq auth --json
stat -c 'mode %a owner %U' "$RAFTQ_JOB_TOKEN_FILE"
"#;
const SYSTEM_PATH: (&str, &str) = ("PATH", "/usr/bin:/bin");

struct SecuredCluster {
    cluster: Cluster,
    ops: PathBuf,
}

impl SecuredCluster {
    fn start() -> Self {
        let cluster = start_tls_cluster();
        let ops = create_admin_token(&cluster, cluster.node(1));
        let secured = Self { cluster, ops };
        secured.raftq(&secured.ops, &["auth", "require", "--same-user"]).run_ok();
        secured
    }

    fn raftq(&self, token: &Path, arguments: &[&str]) -> Cli {
        let cli = Cli::new(arguments).client_of(&self.cluster);
        cli.env("RAFTQ_CA", ca_file(&self.cluster)).env("RAFTQ_TOKEN_FILE", token)
    }

    fn token(&self, name: &str, role: &str) -> PathBuf {
        let made = self.raftq(&self.ops, &["token", "create", name, "--role", role]).run();
        save_token(&self.cluster, name, (Some(made.code), made.stdout))
    }

    fn start_worker(&self, flags: &[&str]) -> Process {
        let (ca, token) = (ca_file(&self.cluster), self.token("builder", "work"));
        let [ca, token] = [&ca, &token].map(|path| path.to_str().expect("the path is UTF-8"));
        let variables = [("RAFTQ_CA", ca), ("RAFTQ_TOKEN_FILE", token), SYSTEM_PATH];
        let arguments = [&["worker", "-q", "remote,inner", "--slots", "4"], flags].concat();
        Process::start_with(&self.cluster, "worker", &variables, &arguments)
    }

    fn run_job(&self, token: &Path, queue: &str, script: &str) -> CliOutput {
        let submit = ["submit", "-q", queue, "--cwd", "/", "--follow", "--timeout", "60s", "--shell", script];
        self.raftq(token, &submit).run()
    }
}

#[track_caller]
fn assert_script_ran(output: &CliOutput, user: &str) {
    assert_eq!(output.code, 0, "{}", output.combined());
    let compact: String = output.stdout.split_whitespace().collect();
    for part in [r#""result":20"#, &format!(r#""user":"{user}""#), r#""roles":["submit"]"#, "mode600"] {
        assert!(compact.contains(part), "{part}: {}", output.combined());
    }
}

#[test]
fn command_with_tls_and_tokens_calls_raftq_as_its_submitter() {
    let secured = SecuredCluster::start();
    let _worker = secured.start_worker(&[]);
    let ann = secured.token("ann", "operate");

    for queue in ["default", "remote"] {
        assert_script_ran(&secured.run_job(&ann, queue, SCRIPT), "ann");

        let program = secured.run_job(&ann, queue, "readlink -f $(command -v raftq)");
        assert_eq!(Path::new(program.stdout.trim()), Path::new(BINARY).canonicalize().unwrap());

        let explicit = format!("RAFTQ_TOKEN=$(cat {}) raftq token list", secured.ops.display());
        assert_eq!(secured.run_job(&ann, queue, &explicit).code, 0);
        let denied = secured.run_job(&ann, queue, "raftq token list");
        assert!(denied.combined().contains("it is the credential of job"), "{}", denied.combined());
    }
}

#[test]
fn nightly_script_with_tokens_submits_its_run() {
    let secured = SecuredCluster::start();
    fs::write(secured.cluster.directory().join("incoming.csv"), "file\na\nb\n").unwrap();
    let script = "set -e
        raftq submit -g convert --table incoming.csv --key file --prune -- echo {file}
        raftq submit -g publish --key publish --prune -d group:convert:succeeded --wait --shell 'raftq inputs > published'";
    fs::write(secured.cluster.directory().join("nightly.sh"), script).unwrap();
    let raftq = |arguments: &[&str]| secured.raftq(&secured.ops, arguments).run_ok();
    raftq(&["schedule", "create", "nightly", "--cron", "@yearly", "--", "sh", "nightly.sh"]);

    for _ in 0..2 {
        let run = raftq(&["schedule", "run", "nightly"]).stdout;
        let followed = secured.raftq(&secured.ops, &["logs", run.trim(), "--follow", "--timeout", "60s"]).run();

        let published = secured.cluster.directory().join("published");
        let inputs = fs::read_to_string(&published).unwrap_or_default();
        assert_eq!(inputs.lines().count(), 2, "{}", followed.combined());
        fs::remove_file(published).unwrap();
    }
}

#[test]
fn job_credential_is_stored_nowhere_and_ends_with_its_command() {
    let secured = SecuredCluster::start();
    let _worker = secured.start_worker(&[]);
    let copy = secured.cluster.directory().join("copy");

    for queue in ["default", "remote"] {
        let script = format!(
            r#"raftq list && cp "$RAFTQ_JOB_TOKEN_FILE" {} && env && cat /proc/$$/cmdline /proc/$PPID/cmdline"#,
            copy.display()
        );
        let output = secured.run_job(&secured.ops, queue, &script);
        let credential = fs::read_to_string(&copy).unwrap();

        assert_eq!(output.code, 0, "{}", output.combined());
        assert!(!output.stdout.contains(&credential));
        let late = secured.raftq(&copy, &["list"]).run();
        assert!(late.stderr.contains("valid only while its command runs"), "{}", late.combined());

        let search = Cli::of_program("grep", &["-rlFf", "copy", "-D", "skip", "."]);
        assert_eq!(search.current_dir(secured.cluster.directory()).run().stdout, "./copy\n");
    }
}

#[test]
fn job_credential_is_masked_in_output_and_sent_to_no_other_server() {
    let secured = SecuredCluster::start();
    let other = Cluster::of_one();
    let script = format!(
        r#"cat "$RAFTQ_JOB_TOKEN_FILE"; unset RAFTQ_CA; RAFTQ_SERVER={} raftq submit -- true"#,
        other.node(1).api
    );

    // A node rejects the credential of another cluster even while tokens are optional.
    let output = secured.run_job(&secured.ops, "default", &script);

    assert_eq!(output.code, 0, "{}", output.combined());
    assert!(output.stdout.contains(&format!("_{}", "*".repeat(86))), "{}", output.stdout);
}

#[test]
fn command_without_credential_can_submit_nothing() {
    let secured = SecuredCluster::start();
    let script = r#"ls $(dirname "$RAFTQ_JOBS_FILE"); raftq list; echo '{"shell":"true"}' >"$RAFTQ_JOBS_FILE""#;

    let output = secured.raftq(&secured.ops, &["submit", "--no-credential", "--follow", "--shell", script]).run();

    assert_eq!(output.stdout, "");
    for error in ["this cluster requires a token", "a command without a credential cannot submit jobs"] {
        assert!(output.stderr.contains(error), "{}", output.stderr);
    }
}

#[test]
fn command_as_other_user_calls_raftq_with_private_ca() {
    if skip_unless_root() {
        return;
    }
    let secured = SecuredCluster::start();
    fs::set_permissions(ca_file(&secured.cluster), Permissions::from_mode(0o600)).unwrap();
    let _worker = secured.start_worker(&["--run-as", "daemon"]);

    let output = secured.run_job(&secured.token("ann", "submit"), "remote", SCRIPT);

    assert_script_ran(&output, "ann");
    assert!(output.stdout.contains("owner daemon"), "{}", output.stdout);
}

#[test]
fn command_as_other_user_calls_private_node_without_tokens() {
    if skip_unless_root() {
        return;
    }
    let cluster = Cluster::builder().nodes(1).configure();
    fs::set_permissions(cluster.directory(), Permissions::from_mode(0o711)).unwrap();
    let config = OpenOptions::new().append(true).open(cluster.node(1).config_path());
    config.unwrap().write_all(b"\n[commands]\nuser = \"daemon\"\n").unwrap();
    cluster.node(1).start_with(&["--init-if-new", "--local-users", "owner"]);
    cluster.settle();
    let worker = ["worker", "-q", "inner", "--slots", "2", "--run-as", "daemon"];
    let _worker = Process::start_with(&cluster, "worker", &[SYSTEM_PATH], &worker);
    let run_job = |script: &str| {
        Cli::new(&["submit", "--cwd", "/", "--follow", "--timeout", "60s", "--shell", script]).client_of(&cluster).run()
    };

    assert_script_ran(&run_job(SCRIPT), "root");

    for (script, error) in [
        ("raftq drain on", "it is the credential of job"),
        ("RAFTQ_JOB_TOKEN_FILE= raftq list", "this node is private"),
    ] {
        let output = run_job(script);
        assert!(output.combined().contains(error), "{script}: {}", output.combined());
    }
}

#[test]
fn env_inherit_inside_job_omits_worker_directory() {
    let cluster = Cluster::of_one();
    let script = "raftq submit --dry-run --json --env-inherit -- true";

    let output = Cli::new(&["submit", "--follow", "--shell", script]).client_of(&cluster).run_ok();

    assert!(output.stdout.contains("\"PATH\""), "{}", output.stdout);
    assert!(!output.stdout.contains("raftq-worker-bin"), "{}", output.stdout);
}
