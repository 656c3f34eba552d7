//! Tests of operating system behavior, and of commands that were not written for raftq.

use std::{fs, os::unix::fs::PermissionsExt};

use raftq_worker::FailureReason;
use serde_json::{Value, json};

use crate::harness::{
    BINARY,
    supervisor::{DEADLINE, StandaloneWorker, assert_failed, assert_succeeded, report_of, until_measured},
};

const MB: usize = 1_000_000;

/// If the supervisor mistook any exit status for "no process has exited", it would miss the exits of later commands.
#[tokio::test]
async fn death_by_any_signal_is_detected() {
    let worker = StandaloneWorker::new();
    for signal in [9, 11, 34, 40, 64] {
        let report = worker.shell(&format!("kill -{signal} $$; sleep 1000")).await;
        assert_failed(&report, FailureReason::Signal);
        assert!(report.error.as_deref().unwrap().contains(&format!("signal {signal}")), "{report:?}");
        // Repeat the check with an orphan of the command, which the supervisor must reap.
        assert_succeeded(&worker.shell(&format!("setsid sh -c 'sleep 0.1; kill -{signal} $$' & sleep 0.2")).await);
        assert_succeeded(&worker.shell("true").await);
    }
    worker.end().await;
}

/// Parents often ignore or block signals, and both settings survive `execve`.
#[tokio::test]
async fn commands_start_with_default_signal_handling() {
    let directory = tempfile::tempdir().unwrap();
    let parent = directory.path().join("parent");
    fs::write(&parent, format!("#!/bin/sh\ntrap '' CHLD HUP INT TERM PIPE USR1 XFSZ 64\nexec {BINARY} \"$@\"\n"))
        .unwrap();
    fs::set_permissions(&parent, fs::Permissions::from_mode(0o700)).unwrap();
    let worker = StandaloneWorker::with(|options| options.program = parent);

    let report = worker.shell("exec grep -E 'Sig(Blk|Ign)' /proc/self/status").await;

    assert_succeeded(&report);
    let masks: Vec<&str> = report.stdout.text.split_ascii_whitespace().filter(|word| word.len() == 16).collect();
    assert_eq!(masks, ["0000000000000000"; 2], "{report:?}");
    worker.end().await;
}

#[tokio::test]
async fn programs_run_as_a_shell_would_run_them() {
    let worker = StandaloneWorker::new();
    let directory = worker.directory.path();
    for (text, code, reason, expected) in [
        (&b"echo ran $1 in ${0##*/}\n"[..], 0, None, "ran a b in work\n"),
        (b"", 0, None, ""),
        (
            b"#!/bin/sh\r\necho\r\n",
            127,
            Some(FailureReason::NotFound),
            r"interpreter /bin/sh\r is not there; the file has Windows line endings",
        ),
        (b"#!/opt/none/python3 -u\n", 127, Some(FailureReason::NotFound), "interpreter /opt/none/python3 is not there"),
        (b"\x7fELF\0\0", 126, Some(FailureReason::NotExecutable), "Exec format error"),
    ] {
        fs::write(directory.join("work"), text).unwrap();
        fs::set_permissions(directory.join("work"), fs::Permissions::from_mode(0o700)).unwrap();

        for program in ["./work".to_owned(), directory.join("work").display().to_string()] {
            let report = worker.run(json!({"argv": [program, "a b"], "cwd": directory})).await;
            assert_eq!(report.exit_code, Some(code), "{report:?}");
            match reason {
                None => assert_eq!(report.stdout.text, expected),
                Some(reason) => {
                    assert_failed(&report, reason);
                    assert!(report.error.as_deref().unwrap().contains(expected), "{report:?}");
                }
            }
        }
    }
    worker.end().await;
}

#[tokio::test]
async fn shell_command_of_any_length_or_prefix_runs() {
    let worker = StandaloneWorker::new();

    let long = format!("{}\nread line; echo $0 $line; false | true", ": a comment of some length\n".repeat(10_000));
    let report = worker.shell(&long).await;
    assert_failed(&report, FailureReason::ExitNonzero);
    assert!(report.stdout.text.trim_end().ends_with("sh"), "{report:?}");
    assert_succeeded(&worker.shell(&format!("{long}; exit 0")).await);

    let report = worker.run(json!({"shell": "-x/run || echo '+y'", "cwd": "/usr"})).await;
    assert_eq!(report.stdout.text, "+y\n", "{report:?}");
    assert_eq!(report.exit_code, Some(0), "{report:?}");

    worker.end().await;
}

#[tokio::test]
async fn pipeline_with_early_reader_exit_reports_sigpipe() {
    let worker = StandaloneWorker::new();
    let report = worker.shell("yes | head -3").await;
    assert_eq!(report.exit_code, Some(141));
    assert!(report.error.as_deref().unwrap().contains("SIGPIPE"), "{report:?}");
    worker.end().await;
}

/// Memory that four forked processes share with their parent is counted once.
#[tokio::test]
async fn memory_shared_by_forks_is_counted_once() {
    let worker = StandaloneWorker::new();

    let forks = "$x = 'x' x 100_000_000; for (1..4) { if (!fork) { sleep 1; exit } } 1 while wait() > 0;";
    let report = worker.run(json!({"argv": ["perl", "-e", forks], "max_ram_mb": 250})).await;
    assert_succeeded(&report);
    assert!((95..250).contains(&report.peak_ram_mb), "{report:?}");

    let grows = "my @x; for (1..4) { if (!fork) { $x = 'x' x 100_000_000; sleep 20; exit } } 1 while wait() > 0;";
    assert_failed(&worker.run(json!({"argv": ["perl", "-e", grows], "max_ram_mb": 250})).await, FailureReason::Ram);

    let small = worker.run(json!({"argv": ["true"]})).await.peak_ram_mb;
    assert!((1..5).contains(&small), "{small} MB are the supervisor's own");

    worker.end().await;
}

/// The kernel truncates these names in the middle of a character, so the files in /proc are not valid UTF-8.
#[tokio::test]
async fn ram_limit_with_non_ascii_program_name_is_enforced() {
    let worker = StandaloneWorker::new();
    for name in ["monatsbericht_übersicht.pl", "обработка_данных.pl"] {
        let program = worker.directory.path().join(name);
        std::os::unix::fs::symlink("/usr/bin/perl", &program).unwrap();
        let allocate = "$x = 'x' x 100_000_000; sleep 1000";
        assert_failed(
            &worker.run(json!({"argv": [program, "-e", allocate], "max_ram_mb": 50})).await,
            FailureReason::Ram,
        );
    }
    worker.end().await;
}

/// Search tools map and read entire index files. The kernel can evict those pages, so they do not count toward the
/// limit.
#[tokio::test]
async fn mapped_file_does_not_count_toward_memory_limit() {
    let worker = StandaloneWorker::new();
    // Avoid a tmpfs, whose files do count as memory.
    let disk = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let index = disk.path().join("index");
    std::fs::write(&index, vec![1_u8; 150 << 20]).unwrap();
    // The command allocates its own 40 MB last, so a measurement that includes them also includes the mapped file.
    let search = "import mmap, os, sys, time\nf = open(sys.argv[1], 'rb')\nm = mmap.mmap(f.fileno(), 0, prot=mmap.PROT_READ)\n\
                  own = None\nwhile os.path.exists(sys.argv[1]):\n  m[::4096]; own = own or b'x' * (40 << 20); time.sleep(0.02)";

    let handle = worker.start(json!({"argv": ["python3", "-c", search, index], "max_ram_mb": 100}));
    until_measured(&handle, 40).await;
    fs::remove_file(&index).unwrap();

    let report = report_of(&handle).await;
    assert_succeeded(&report);
    assert!(report.peak_ram_mb < 100, "{report:?}");
    worker.end().await;
}

/// The supervisor can stall, especially under memory pressure.
#[tokio::test]
async fn memory_limit_after_slow_measurement_is_enforced() {
    let directory = tempfile::tempdir().unwrap();
    let [meminfo, plain, go] = ["meminfo", "plain", "go"].map(|name| directory.path().join(name));
    nix::unistd::mkfifo(&meminfo, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let worker = StandaloneWorker::with(|options| options.meminfo.clone_from(&meminfo));
    let grows = "select undef, undef, undef, 0.02 until -e $ARGV[0]; $x = 'x' x 100_000_000; sleep 1000";
    let handle = worker.start(json!({"argv": ["perl", "-e", grows, go], "max_ram_mb": 50}));

    // A measurement reads this FIFO and blocks until the writer closes it.
    let stall = tokio::task::spawn_blocking(move || {
        let pipe = fs::OpenOptions::new().write(true).open(&meminfo).unwrap();
        fs::write(&plain, "").and_then(|()| fs::rename(&plain, &meminfo)).unwrap();
        std::thread::sleep(DEADLINE / 10);
        drop(pipe);
    });
    stall.await.unwrap();
    until_measured(&handle, 1).await;

    fs::write(&go, "").unwrap();
    assert_failed(&report_of(&handle).await, FailureReason::Ram);
    worker.end().await;
}

#[tokio::test]
async fn command_runs_in_submit_directory_or_fails() {
    let worker = StandaloneWorker::new();
    let home = worker.directory.path().canonicalize().unwrap();
    let line = r#"pwd; echo '{"argv": ["./part"]}' > $RAFTQ_JOBS_FILE"#;
    let there = worker.start(json!({"shell": line, "env": {"RAFTQ_SUBMIT_DIR": home}}));
    let report = report_of(&there).await;
    assert_eq!(report.stdout.text.trim_end(), home.to_str().unwrap());
    let child: Value = serde_json::from_str(&report.jobs[0]).unwrap();
    assert_eq!(child["env"]["RAFTQ_SUBMIT_DIR"], json!(home), "{child}");
    assert_eq!(there.take_updates().log, Vec::<String>::new());

    let elsewhere = worker.start(json!({"shell": "pwd", "env": {"RAFTQ_SUBMIT_DIR": "/no/such/place"}}));
    assert_failed(&report_of(&elsewhere).await, FailureReason::CwdMissing);

    let link = home.join("current");
    std::os::unix::fs::symlink(&home, &link).unwrap();
    let through_link = worker.run(json!({"shell": "pwd; printenv PWD", "cwd": link})).await;
    let link = link.to_str().unwrap();
    assert_eq!(through_link.stdout.text, format!("{link}\n{link}\n"));
    worker.end().await;
}

#[tokio::test]
async fn oversized_checkpoint_is_logged_and_ignored() {
    let worker = StandaloneWorker::new();
    let line = |bytes| format!("head -c {bytes} /dev/urandom > $RAFTQ_CHECKPOINT_FILE");

    let within_limit = worker.start(json!({"shell": line(MB / 5)}));
    assert_succeeded(&report_of(&within_limit).await);
    assert_eq!(within_limit.take_updates().checkpoint.unwrap().len(), MB / 5);

    let large = worker.start(json!({"shell": line(MB)}));
    assert_succeeded(&report_of(&large).await);
    let updates = large.take_updates();
    assert!(updates.checkpoint.is_none(), "{updates:?}");
    assert!(updates.log[0].contains("over 262144 bytes"), "{updates:?}");

    worker.end().await;
}

/// systemd-tmpfiles deletes unused files in `/tmp`.
#[tokio::test]
async fn deleted_scratch_directory_is_recreated() {
    let worker = StandaloneWorker::new();
    assert_succeeded(&worker.shell("true").await);
    fs::remove_dir_all(worker.directory.path().join("scratch")).unwrap();
    let report = worker.shell("echo 7 > $RAFTQ_RESULT_FILE").await;
    assert_eq!(report.result.as_deref(), Some("7\n"), "{report:?}");
    worker.end().await;
}
