//! Tests of the CLI's messages for waiting, inspecting jobs and mistyped names.

use std::{process::Command, time::Duration};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::harness::{CliOutput, Cluster, Process, Session, eventually, raftq};

const SOON: Duration = Duration::from_secs(20);

#[track_caller]
fn assert_says(output: &CliOutput, words: &str) {
    assert!(
        output.stderr.contains(words),
        "{:?}, standard output: {}, standard error: {}",
        output.code,
        output.stdout,
        output.stderr
    );
}

#[test]
fn interrupt_wait_reports_that_job_is_still_active() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    for (name, arguments) in [
        ("wait", &["submit", "--wait", "--", "sleep", "600"][..]),
        ("follow", &["submit", "--follow", "--", "sleep", "600"]),
        ("run", &["run", "--", "sleep", "600"]),
    ] {
        let waiting = Process::start(&cluster, name, arguments);
        let running = eventually("the command runs", SOON, || session.client.list("status=running").pop());
        let id = running["id"].as_u64().unwrap();
        waiting.await_handler(Signal::SIGINT);

        // The process must die from the signal instead of exiting, so that a shell reports 130 and aborts its script.
        assert_eq!(waiting.end_with(Signal::SIGINT, SOON), None);
        let printed = std::fs::read_to_string(cluster.directory().join(format!("{name}.log"))).unwrap();
        assert!(
            printed.contains(&format!("raftq: job {id} is still active; to stop it: raftq cancel --kill {id}\n")),
            "{printed}"
        );
        assert_eq!(session.status(id), "running");

        let second_wait = Process::start(&cluster, "also", &["wait", &id.to_string(), "987"]);
        eventually("the second command waits", SOON, || {
            std::fs::read_to_string(cluster.directory().join("also.log")).ok()?.contains("987").then_some(())
        });
        assert_eq!(second_wait.end_with(Signal::SIGINT, SOON), None);
        let printed = std::fs::read_to_string(cluster.directory().join("also.log")).unwrap();
        assert!(printed.contains(&format!("raftq: job {id} is still active;")), "{printed}");

        session.verb(id, "cancel", json!({"kill": true}));
        session.wait_status(id, "canceled");
    }
}

#[test]
fn wait_for_command_that_cannot_start_prints_the_cause() {
    let cluster = Cluster::of_one();
    std::fs::write(cluster.directory().join("dos.sh"), "#!/bin/sh\r\ntrue\r\n").unwrap();
    let executable = Command::new("chmod").arg("+x").arg(cluster.directory().join("dos.sh")).status();
    assert!(executable.expect("chmod is there").success());
    for (arguments, why) in [
        (&["--", "./dos.sh"][..], "convert it with dos2unix"),
        (&["--", "no-such-program"], "no-such-program"),
        (&["--cwd", "/no/such/place", "--", "true"], "/no/such/place"),
        (&["--stdout", "dos.sh/logs/out", "--", "true"], "dos.sh/logs/out"),
    ] {
        for command in [&["submit", "--wait"][..], &["run"]] {
            let output = raftq(&cluster, &[command, arguments].concat());
            assert!(output.code > 0, "{:?}", output.code);
            assert_says(&output, why);
        }
    }
}

#[test]
fn wait_with_selection_covers_matching_jobs() {
    let cluster = Cluster::of_one();
    let submit = |arguments: &[&str]| raftq(&cluster, &[&["submit"], arguments].concat()).stdout.trim().to_owned();
    submit(&["--wait", "-g", "evening", "--on-failure", "finish", "--", "false"]);
    let ids = [(); 2].map(|()| submit(&["-g", "night", "-q", "later", "--", "true"]));
    submit(&["-g", "day", "--sleep", "600"]);

    // The jobs must not finish before they are selected.
    let waiting = Process::start(&cluster, "waiting", &["wait", "-g", "night"]);
    waiting.await_handler(Signal::SIGINT);
    assert_eq!(raftq(&cluster, &["worker", "-q", "later", "--exit-when-idle"]).code, 0);
    let exit = waiting.ended(SOON);
    let printed = std::fs::read_to_string(cluster.directory().join("waiting.log")).unwrap();
    let mut rows: Vec<&str> = printed.lines().filter(|line| !line.starts_with("raftq: ")).collect();
    rows.sort_unstable();
    assert_eq!(exit, Some(0));
    assert_eq!(rows, ids.each_ref().map(|id| format!("{id}\tsucceeded\t0")));

    let named = raftq(&cluster, &["wait", "1-2", "-g", "evening"]);
    assert_eq!(named.code, 1, "{}{}", named.stdout, named.stderr);
    assert_eq!(named.stdout.lines().count(), 1, "{}{}", named.stdout, named.stderr);

    // Jobs that have already failed are included, so that the exit code does not depend on when the wait starts.
    let failed = raftq(&cluster, &["wait", "-g", "evening"]);
    assert_eq!(failed.code, 1, "{}", failed.stderr);
    assert_eq!(failed.stdout, "1\tfailed\t1\n", "{}", failed.stderr);

    let none = raftq(&cluster, &["wait", "-g", "nihgt"]);
    assert_eq!(none.code, 1);
    assert_eq!(none.stdout, "");
    assert_says(&none, "there is no group `nihgt`; did you mean `night`?");
}

#[test]
fn failed_command_with_output_file_reports_its_path() {
    let cluster = Cluster::of_one();
    let output = raftq(&cluster, &["submit", "--wait", "--stderr", "e-%j.txt", "--", "ls", "/no such place"]);
    let file = cluster.directory().join("e-1.txt");
    assert_says(&output, &format!("job 1 writes stderr to {}, on ", file.display()));
    for command in [&["why", "1"][..], &["show", "1"], &["show", "1", "--output"], &["watch", "1"]] {
        let output = raftq(&cluster, command);
        assert!(
            (output.stdout.clone() + &output.stderr).contains(file.to_str().unwrap()),
            "{command:?}: {}{}",
            output.stdout,
            output.stderr
        );
    }
    assert_eq!(raftq(&cluster, &["list", "-o", "command"]).stdout, "ls '/no such place'\n");
}

#[test]
fn submit_with_ineffective_dependency_prints_warning() {
    let cluster = Cluster::of_one();
    raftq(&cluster, &["limit", "set", "db", "2"]);
    let submit = |arguments: &[&str]| raftq(&cluster, &[&["submit"], arguments, &["--", "false"]].concat());

    submit(&["--on-failure", "finish", "--wait"]);
    assert_eq!(submit(&["--limit", "db", "--limit", "new:3", "--wait"]).stderr.lines().count(), 1);
    assert_says(
        &submit(&["-d", "2"]),
        "the new job waits for job 2, which has failed or is on hold; `raftq retry 2` or `raftq unhold 2` runs it",
    );

    let dependency_flags: Vec<String> = (0..101).flat_map(|_| ["-d".to_owned(), "1".to_owned()]).collect();
    assert_says(&submit(&dependency_flags.iter().map(String::as_str).collect::<Vec<_>>()), "`group:NAME`");
}

#[test]
fn idle_worker_on_exit_reports_delayed_jobs() {
    let cluster = Cluster::of_one();
    raftq(&cluster, &["submit", "-q", "burst", "-r", "2", "--", "false"]);
    let output = raftq(&cluster, &["worker", "-q", "burst", "--exit-when-idle"]);
    assert_eq!(output.code, 0);
    assert_says(&output, "queue burst still has 1 retrying job");
}

#[test]
fn why_reports_suspended_dependency() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let blocker = session.submit(&session.task(1));
    let id = session.submit(&session.task_with(1, json!({"depends": [[blocker, ["success"]]]})));
    session.verb(blocker, "hold", json!({}));

    let output = raftq(&cluster, &["why", &id.to_string()]);

    assert!(output.stdout.starts_with(&format!("waiting: waiting for job {blocker}")), "{}", output.stdout);
    assert_says(&output, &format!("job {blocker}, which has failed or is on hold; `raftq retry {blocker}` or"));
}

#[test]
fn retry_reports_skipped_jobs() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let ids = [(); 3].map(|()| session.submit(&session.task_with(1, json!({"groups": ["night"]}))));
    session.fail(&session.take(), "invalid_exit");
    session.verb(ids[1], "cancel", json!({}));
    session.verb(ids[2], "cancel", json!({}));

    let output = raftq(&cluster, &["retry", "-g", "night"]);
    assert_eq!(output.code, 0, "{}", output.stdout);
    assert!(output.stdout.starts_with("matched\t1\n"), "{}", output.stdout);
    assert_says(
        &output,
        "skipped 2 jobs that finished as failed or canceled; to retry them too, add --state failed,canceled",
    );

    let requeued = raftq(&cluster, &["retry", "-g", "night", "--state", "failed,canceled"]);
    assert_eq!(requeued.stdout.lines().next(), Some("matched\t2"));
    assert_eq!(requeued.stderr, "");
}

#[test]
fn read_output_after_its_files_are_evicted_fails_instead_of_replacing_bytes() {
    let cluster = Cluster::of_one();
    let commands = [r"printf 'a\377b'", r"printf 'a\377'", r"printf '\377'", "seq 5000"];
    for command in commands {
        assert_eq!(raftq(&cluster, &["submit", "--wait", "--shell", command]).code, 0);
    }
    let object: serde_json::Value = serde_json::from_str(&raftq(&cluster, &["--json", "logs", "4"]).stdout).unwrap();
    assert_eq!(object["stdout"], (1..=5000).map(|number| format!("{number}\n")).collect::<String>());

    cluster.node(1).kill();
    std::fs::remove_dir_all(cluster.node(1).data_dir().join("output")).unwrap();
    cluster.heal();

    let gap = "... omitting 1 bytes ...\n";
    for (id, expected) in [("1", format!("a\n{gap}b")), ("2", format!("a\n{gap}")), ("3", gap.to_owned())] {
        for arguments in [&["logs", id][..], &["logs", "-f", id]] {
            let output = raftq(&cluster, arguments);
            assert_eq!((output.code, &output.stdout), (1, &expected), "{arguments:?}: {}", output.stderr);
        }
        assert_eq!(raftq(&cluster, &["logs", id, "--tail", "5"]).code, 1);
        cluster.client().get(&format!("/v1/jobs/{id}/output/stdout")).assert_error(409, "conflict");
    }
}

#[test]
fn read_whole_stream_with_gap_fails_and_names_the_way_out() {
    let cluster = Cluster::builder().nodes(1).configure();
    cluster.node(1).set_shell_prelude("export RAFTQ_OUTPUT_STREAM_MB=2");
    cluster.start_all();
    cluster.settle();

    let followed = raftq(&cluster, &["submit", "--follow", "seq", "3000000"]);
    assert_eq!(followed.code, 1, "{}", followed.stderr);
    assert!(followed.stdout.contains("... omitting "), "{}", followed.stdout.len());
    assert_says(&followed, "with --stdout FILE");

    assert_eq!(raftq(&cluster, &["submit", "--wait", "true"]).code, 0);
    for command in ["logs 1", "logs 1 --grep ^1$", "logs 1 2", "logs -f 1 2", "show 1 --output", "--json logs 1"] {
        let output = raftq(&cluster, &command.split(' ').collect::<Vec<_>>());
        assert_eq!(output.code, 1, "{command}: {}", output.stderr);
        assert_says(&output, "the stdout of job 1 is incomplete");
    }

    let last_marker = |arguments: &[&str]| {
        let output = raftq(&cluster, arguments);
        output.stdout.lines().rfind(|line| line.starts_with("... omitting ")).unwrap().to_owned()
    };
    assert_eq!(last_marker(&["logs", "1", "--tail", "2999999"]), last_marker(&["logs", "1"]));

    for flags in ["--head 2999999", "--tail 2999999", "--grep ^1500000$ --tail 1"] {
        let output = raftq(&cluster, &["logs", "1"].into_iter().chain(flags.split(' ')).collect::<Vec<_>>());
        assert_eq!(output.code, 1, "{flags}: {}", output.stderr);
    }
    for (flags, expected) in
        [("--head 1", "1\n"), ("--tail 1", "3000000\n"), ("-f --tail 1", "3000000\n"), ("--stderr", "")]
    {
        let output = raftq(&cluster, &["logs", "1"].into_iter().chain(flags.split(' ')).collect::<Vec<_>>());
        assert_eq!((output.code, output.stdout.as_str()), (0, expected), "{flags}: {}", output.stderr);
    }
}

#[test]
fn command_field_works_in_output_but_not_in_filter() {
    let cluster = Cluster::of_one();
    raftq(&cluster, &["submit", "--wait", "--shell", "sort /dev/null | uniq"]);

    let output = raftq(&cluster, &["list", "-o", "id,command"]);
    assert_eq!(output.stdout, "1\tsort /dev/null | uniq\n", "{}", output.stderr);

    let refused = raftq(&cluster, &["list", "--filter", "command =~ sort"]);
    assert_says(&refused, "ops.args.shell, as in title =~");

    let found = raftq(&cluster, &["list", "--filter", "ops.args.shell =~ \"sort\"", "-o", "id"]);
    assert_eq!(found.stdout, "1\n", "{}", found.stderr);
}

#[test]
fn submit_with_timeout_without_wait_suggests_time_limit() {
    let cluster = Cluster::of_one();

    let output = raftq(&cluster, &["submit", "--timeout", "5m", "--", "true"]);
    assert_eq!(output.code, 0);
    assert_eq!(output.stdout, "1\n");
    assert_says(&output, "--time-limit");

    let job: Value = serde_json::from_str(&raftq(&cluster, &["show", "1", "--json"]).stdout).unwrap();
    assert_eq!(job["id"], 1);

    assert_eq!(raftq(&cluster, &["submit", "--wait", "--timeout", "5m", "--", "true"]).stderr, "");
}
