//! Tests of submitting jobs from files, pipes and flags in a shell. Each table row is one case.

use std::{fs, path::Path};

use serde_json::{Value, json};

use crate::harness::{Cli, CliOutput, Cluster, Session};

struct Case {
    line: &'static str,
    code: i32,
    /// The expected number of submitted jobs.
    jobs: usize,
    /// An expected substring of standard error.
    says: &'static str,
}

const fn case(line: &'static str, code: i32, jobs: usize, says: &'static str) -> Case {
    Case { line, code, jobs, says }
}

const TABLE: &[Case] = &[
    // The file may be a pipe, so it is opened only once.
    case("raftq submit --file two.jsonl", 0, 2, ""),
    case("raftq submit --file <(cat two.jsonl)", 0, 2, ""),
    case("cat two.jsonl | raftq submit --file /dev/stdin", 0, 2, ""),
    case("cat two.jsonl | raftq submit --file -", 0, 2, ""),
    case("raftq submit --file - < two.jsonl", 0, 2, ""),
    case("{ read -r _; raftq submit --file -; } < two.jsonl", 0, 1, ""),
    case("mkfifo fifo; cat two.jsonl > fifo & raftq submit --file fifo", 0, 2, ""),
    case("raftq submit --file .", 2, 0, "is a directory"),
    case("raftq submit --file /dev/null", 0, 0, "there are no jobs in /dev/null"),
    case(": > empty.jsonl; raftq submit --key as --prune --file empty.jsonl", 2, 0, "names no group"),
    case(": > empty.csv; raftq submit --table empty.csv -- true", 2, 0, "the table is empty"),
    case("raftq submit --table - -- true < empty.csv", 0, 0, "there are no jobs"),
    case("raftq submit --table <(:) -- true", 0, 0, "there are no jobs"),
    case("raftq submit --table empty.jsonl -- true", 0, 0, "there are no jobs"),
    case("echo n > header.csv; raftq submit --table header.csv -- true", 0, 0, "there are no jobs"),
    // All supported spec formats.
    case("raftq submit --file spec.json", 0, 1, ""),
    case("raftq submit --file list.json", 0, 2, ""),
    case("raftq submit --file batch.json", 0, 2, ""),
    case("raftq submit --file utf16.jsonl", 0, 1, ""),
    case("sed 's/$/\\r/' two.jsonl | raftq submit --file -", 0, 2, ""),
    case("printf '\\xef\\xbb\\xbf' | cat - two.jsonl | raftq submit --file -", 0, 2, ""),
    // A file is validated before anything is submitted. For a stream, the error shows where to resume.
    case("raftq submit --per-request 2 --file slip.jsonl", 2, 0, "line 4: this is not JSON: trailing comma"),
    case("raftq submit --per-request 2 --file slip.jsonl", 2, 0, "nothing was submitted"),
    case("cat slip.jsonl | raftq submit --per-request 2 --file -", 2, 3, "3 jobs were already submitted"),
    case("cat slip.jsonl | raftq submit --per-request 2 --file -", 2, 3, "fix this line and submit the rest"),
    case("raftq submit --file wrong.jsonl", 2, 0, "line 2: retires: "),
    case("raftq submit --per-request 1 --file chain.jsonl", 0, 3, ""),
    // Command lines.
    case("raftq submit -q hold --commands lines.txt", 0, 2, ""),
    case("grep sort lines.txt | raftq submit -q hold --atomic --commands -", 0, 1, ""),
    case("raftq submit -q hold --file lines.txt", 2, 0, "cannot be used with"),
    case("raftq submit --file lines.txt", 2, 0, "--commands"),
    // Bodies.
    case("seq 3 | raftq submit -q hold --body @-", 0, 1, ""),
    case("raftq submit -q hold --text @home", 0, 1, ""),
    case("raftq submit -q hold --body @home", 2, 0, "--text"),
    case("raftq submit -q hold --kind x --args @spec.json", 0, 1, ""),
    // Bash does not expand `~` after `=` and `@`, so raftq does.
    case("HOME=$PWD raftq submit --file=~/two.jsonl", 0, 2, ""),
    case("HOME=$PWD raftq submit -q hold --body @~/spec.json", 0, 1, ""),
    case("HOME=$PWD raftq submit -q hold --cwd=~/ -- true && raftq list --json | grep -q '~'", 1, 1, ""),
    // Values that start like a flag.
    case("raftq submit -q hold --shell '-x; true' --comment '- a list' --reason -", 0, 1, ""),
    case("raftq submit -q hold -g .. -- true", 2, 0, "a URL cannot contain"),
    // Arguments that were intended for a shell.
    case("raftq submit -q hold -- 'ls -l'", 0, 1, "--shell 'ls -l'"),
    case("raftq submit -q hold -- cd /tmp", 0, 1, "--cwd"),
    // Without `--`, a single argument with spaces is a shell command. Other arguments are a program and its arguments.
    case("raftq submit -q hold 'hostname && pwd'", 0, 1, ""),
    case("raftq submit -q hold ls", 0, 1, ""),
    // Text that is not UTF-8.
    case("raftq submit -q hold -- cat $'caf\\xe9'", 2, 0, "expected UTF-8"),
    case("env BAD=$'\\xe9' raftq submit -q hold --env-inherit -- true", 2, 0, "the variable BAD"),
    // Backups.
    case("raftq cluster backup --out b && raftq cluster verify <(cat b)", 0, 0, ""),
    case("raftq cluster backup --out - | raftq cluster verify -", 0, 0, "verify"),
    case("gzip -k b && raftq cluster verify b.gz", 1, 0, "zcat"),
];

fn lay_out(directory: &Path) {
    let job = r#"{"queue": "hold", "sleep": 1}"#;
    let chained = r#"{"queue": "hold", "sleep": 1, "depends": [[-1, ["success"]]]}"#;
    let utf16: Vec<u8> = format!("\u{feff}{job}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (name, text) in [
        ("two.jsonl", format!("{job}\n{job}\n")),
        ("spec.json", "{\n  \"queue\": \"hold\",\n  \"ops\": [\n    {\"sleep\": 1}\n  ]\n}\n".to_owned()),
        ("list.json", format!("[\n  {job},\n  {job}\n]\n")),
        ("batch.json", format!("{{\"atomic\": true, \"jobs\": [{job},\n{job}]}}")),
        ("slip.jsonl", format!("{job}\n{job}\n{job}\n{{\"sleep\": 1,}}\n{job}\n")),
        ("wrong.jsonl", format!("{job}\n{{\"sleep\": 1, \"retires\": 2}}\n")),
        ("chain.jsonl", format!("{job}\n{chained}\n{chained}\n")),
        ("lines.txt", "sort a | uniq\n\n# not this one\necho b\n".to_owned()),
    ] {
        fs::write(directory.join(name), text).expect("the file is writable");
    }
    fs::write(directory.join("utf16.jsonl"), utf16).expect("the file is writable");
}

fn ids(session: &Session) -> Vec<Value> {
    let response = session.get("/v1/jobs?fields=id&limit=1000").ok();
    response["jobs"].as_array().cloned().unwrap_or_default()
}

#[test]
fn submit_handles_files_pipes_and_flags() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let directory = tempfile::tempdir().unwrap();
    lay_out(directory.path());

    let mut mismatches = Vec::new();
    let mut before = ids(&session).len();
    for Case { line, code, jobs, says } in TABLE {
        let CliOutput { code: ended, stderr: printed, .. } = run(&cluster, directory.path(), line);
        let after = ids(&session).len();
        if ended != *code || after - before != *jobs || !printed.contains(says) {
            mismatches.push(format!("{line}\n  exit {ended}, {} jobs: {printed}", after - before));
        }
        before = after;
    }

    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

#[test]
fn submit_records_working_directory() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let directory = tempfile::tempdir().unwrap();
    let release = directory.path().join("release-1");
    let current = directory.path().join("current");
    fs::create_dir(&release).unwrap();
    std::os::unix::fs::symlink(&release, &current).unwrap();
    fs::write(release.join("jobs.json"), r#"{"queue": "hold", "argv": ["./work"]}"#).unwrap();

    let line = "cd current && raftq submit --file jobs.json && raftq submit -q hold --unique-command -- ./work";
    assert_eq!(run(&cluster, directory.path(), line).code, 0);
    let args = |id: u64| session.job(id)["ops"][0]["args"].clone();

    // The job stores the path of the symlink and not its target.
    let place = current.to_str().unwrap();
    assert_eq!(args(1), json!({"argv": ["./work"], "env": {"RAFTQ_SUBMIT_DIR": place}}));
    assert_eq!(args(2), json!({"argv": ["./work"], "cwd": place}));

    // The unique key is derived from the symlink's target.
    let again = "cd release-1 && raftq submit -q hold --unique-command -- ./work";
    assert!(run(&cluster, directory.path(), again).stderr.contains("job 2 already has this unique key"));
}

fn run(cluster: &Cluster, directory: &Path, line: &str) -> CliOutput {
    Cli::in_shell("bash", line).client_of(cluster).current_dir(directory).run()
}
