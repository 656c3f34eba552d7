//! Tests of the flags that describe a job.

use clap::Parser;

use super::*;

#[derive(Parser)]
struct TestCli {
    #[command(flatten)]
    spec: SpecArgs,
}

fn parse(line: &str) -> Result<Spec, String> {
    let words = std::iter::once("submit").chain(line.split(' '));
    let line = TestCli::try_parse_from(words).map_err(|error| error.to_string())?;
    line.spec.into_spec().map_err(|failure| failure.to_string())
}

fn check(line: &str, expect: &str) {
    let spec = parse(line).expect(line);
    assert_eq!(serde_json::to_string(&spec).expect("specs encode"), expect, "{line}");
}

#[test]
fn command_sets_argv_and_working_directory() {
    check("--cwd /srv -- ./extract --day 2026-11-20", r#"{"argv":["./extract","--day","2026-11-20"],"cwd":"/srv"}"#);
    let here = std::env::current_dir().expect("tests run somewhere");
    check("-- true", &format!(r#"{{"argv":["true"],"cwd":{here:?}}}"#));
    check("--cwd /srv -e A=1 -e B=x=y --shell ls", r#"{"shell":"ls","cwd":"/srv","env":{"A":"1","B":"x=y"}}"#);
}

#[test]
fn every_job_kind_builds_a_spec() {
    check("--sleep 90", r#"{"sleep":90}"#);
    check("--sleep 250ms", r#"{"sleep":0.25}"#);
    check("--kind resize --args {\"w\":10}", r#"{"kind":"resize","args":{"w":10}}"#);
    check("--body hello", r#"{"body":"hello"}"#);
    check("--kind resize --body hello", r#"{"kind":"resize","body":"hello"}"#);
    check("--text @hello", r#"{"body":"@hello"}"#);
    check("--text --wait", r#"{"body":"--wait"}"#);
    check("--text -", r#"{"body":"-"}"#);
}

#[test]
fn slurm_flags_are_equivalent_aliases() {
    let slurm = parse("--partition etl --job-name load --chdir /srv --cpus-per-task 2 --wrap ls").unwrap();
    let ours = parse("--queue etl --name load --cwd /srv --cores 2 --shell ls").unwrap();
    let text = |spec: &Spec| serde_json::to_string(spec).expect("specs encode");
    assert_eq!(text(&slurm), text(&ours));
}

#[test]
fn labels_and_times_convert_to_api_units() {
    check(
        "-q etl -n nightly -g a -g b -p high --limit db:2 --unique k --until-start --delay 5m --sleep 1",
        r#"{"queue":"etl","name":"nightly","groups":["a","b"],"priority":-10,"unique":"k","unique_until":"start","limits":["db:2"],"delay_ms":300000,"sleep":1}"#,
    );
    check(
        "--stdout out-%j.txt --stderr err --cwd / -- a",
        r#"{"argv":["a"],"cwd":"/","stdout_file":"out-%j.txt","stderr_file":"err"}"#,
    );
    check(
        "--env-file secrets.env --run-as etl --cwd / -- a",
        r#"{"argv":["a"],"cwd":"/","env_file":"secrets.env","run_as":"etl"}"#,
    );
    check(
        "-p -5 -r 2 --backoff 1s..1m --no-retry-after 1h --on-failure finish --lease 30 --no-rerun-on-loss --sleep 1",
        r#"{"priority":-5,"lease_ms":30000,"on_failure":"error","rerun_on_loss":false,"retries":2,"backoff":{"base_ms":1000,"cap_ms":60000},"no_retry_after_ms":3600000,"sleep":1}"#,
    );
    check(
        "-d 41 -d 42:any --sleep 1",
        r#"{"depends":[[41,["success"]],[42,["success","error","canceled"]]],"sleep":1}"#,
    );
    check(
        "-g a:b -d group:a:b -d group:any:any --sleep 1",
        r#"{"groups":["a:b"],"depends":[["group:a:b",[]],["group:any",["success","error","canceled"]]],"sleep":1}"#,
    );
    check(
        "--cores 1.5 --ram 2G --time 1h --sleep 1",
        r#"{"needs":{"cores":1.5,"ram_mb":2048,"disk_mb":0,"time_s":3600},"sleep":1}"#,
    );
}

#[test]
fn unique_key_matches_only_identical_command() {
    let key = |line: &str| parse(line).expect(line).unique.unwrap();
    assert_eq!(key("--unique-command --cwd /a -- ls"), key("--unique-command --cwd /a -p 3 -- ls"));
    assert_ne!(key("--unique-command --cwd /a -- ls"), key("--unique-command --cwd /b -- ls"));
    // The same key as in the first release, because jobs with such keys may still exist.
    assert_eq!(&*key("--unique-command --cwd /a -- ls"), "command-1ddbc326091226ca2465eb43596d19a7");
}

#[test]
fn conflicting_flags_are_rejected() {
    for line in [
        "--shell ls -- ls",
        "--args {} --sleep 1",
        "--kind k --args nonsense",
        "--delay 1 --run-at 18:00 --sleep 1",
        "-d x --sleep 1",
        "-d 17:finished --sleep 1",
        "-g day -d group:night --sleep 1",
        "-d group:night:sucess --sleep 1",
        "-d group:night:success,bogus --sleep 1",
        "--gpus -1 -- ls",
        "--gpus 1 --resource gpu=2 -- ls",
        "--max-fails 0 -- ls",
        "-p urgent --sleep 1",
        "-e NOVALUE -- ls",
        "-q etl",
    ] {
        assert!(parse(line).is_err(), "{line}");
    }
}

#[test]
fn resource_and_batch_flags_reach_the_spec() {
    let line =
        "--gpus 0.5 --resource avx --resource io=2 --tenant acme --max-fails 3 -d group:a:b:failed,canceled -- ls";
    let spec = serde_json::json!(parse(line).expect(line));
    assert_eq!(spec["resources"], serde_json::json!({ "gpu": 0.5, "avx": 1, "io": 2 }));
    assert_eq!(spec["tenant"].as_str(), Some("acme"));
    assert_eq!(spec["max_fails"].as_u64(), Some(3));
    assert_eq!(spec["depends"], serde_json::json!([["group:a:b", ["error", "canceled"]]]));
}

#[test]
fn flags_that_would_be_misread_are_rejected() {
    let error = |line: &str| {
        let flags = TestCli::parse_from(crate::tests::words(&format!("submit {line}"))).spec;
        flags.into_spec().err().map(|failure| failure.to_string())
    };
    for (line, part) in [
        ("--time 1:00:00 -- true", "--time-limit"),
        ("--body -", "--body @-"),
        ("--stdout 'out-$RAFTQ_INDEX' -- true", "%a for the index"),
        ("--stderr 'logs/${RAFTQ_JOB_ID}.err' --shell true", "%j for the job ID"),
        ("-- ./fit '$RAFTQ_INDEX'", "use --shell"),
        ("-- ./fit '--out=part-${RAFTQ_INDEX}.csv'", "use --shell"),
        (r"-- date -u '+\%F'", "only cron"),
        (r#"--shell 'tar cf $(date +"day-\%F").tar .'"#, "only cron"),
    ] {
        assert!(error(line).is_some_and(|error| error.contains(part)), "{line}");
    }
    for line in [
        "--time 1h -- true",
        "-- sh -c './fit-$RAFTQ_INDEX'",
        "-- flock lock -c './fit $RAFTQ_INDEX'",
        "--time 1:00:00 --time-limit 2h -- true",
        r#"--shell 'echo "$(date -d "+1 day" +\%F)" "50\%"'"#,
        r"-- sh -c 'date +\%F'",
        r#"-- psql -c 'select date from t where a like "\%x"'"#,
    ] {
        assert_eq!(error(line), None, "{line}");
    }
}

#[test]
fn ordinary_spellings_reach_the_spec_in_api_units() {
    check(
        "--gpus 0 --cores .5 --ram 4GiB --time 10min --limit smtp:100/min --sleep 1",
        r#"{"limits":["smtp:100/m"],"needs":{"cores":0.5,"ram_mb":4096,"disk_mb":0,"time_s":600},"sleep":1}"#,
    );
}

#[test]
fn misleading_flags_warn() {
    for (line, expected) in
        [("--max-fails 3 --retries 1", Some("after its last retry")), ("--ram 512MB --max-fails 3 --retries 0", None)]
    {
        let words = ["submit", "--shell", "true"].into_iter().chain(line.split(' '));
        let warnings = TestCli::parse_from(words).spec.warnings().concat();
        assert!(expected.map_or(warnings.is_empty(), |part| warnings.contains(part)), "{line}: {warnings}");
    }
}
