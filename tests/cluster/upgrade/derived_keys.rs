//! Work that a release has finished does not run again, even if that release derived its key differently.
//!
//! `scripts/dev/release_recording/derived_keys.py` has the submissions.

use std::{
    collections::BTreeMap,
    fs::{self, File},
};

use serde::Deserialize;

use crate::harness::{Cli, CliOutput, Cluster, Session, fixtures::Archive, skip_unless_root};

/// The first level with `submit --once`.
const ONCE_LEVEL: u32 = 4;
/// The first level whose keys the nodes completed. Only a submission finds the earlier keys, and a dry run does not.
const COMPLETE_KEYS_LEVEL: u32 = 7;

#[derive(Clone, Deserialize)]
struct Submission {
    arguments: Vec<String>,
    stdin: String,
    environment: BTreeMap<String, String>,
    /// The IDs that the released CLI printed.
    jobs: Vec<u64>,
}

#[test]
fn resubmit_work_of_each_release_repeats_only_changes() {
    let _lock = Archive::Busy.lock();
    Archive::Busy.for_each_release(ONCE_LEVEL, |fixture| {
        let cluster = fixture.start_cluster();
        let session = Session::new(&cluster, "q");
        let mut submissions = BTreeMap::<String, Submission>::deserialize(&fixture.answers["submissions"]).unwrap();
        // The key of a keyed row covers its user, who was root in the recording.
        submissions.retain(|_, submission| !submission.arguments.contains(&"--key".into()) || !skip_unless_root());
        assert!(!submissions.is_empty());

        for (name, submission) in &submissions {
            if fixture.feature_level() >= COMPLETE_KEYS_LEVEL {
                let dry_run = submit(&cluster, submission, &["--dry-run"]);
                let runs_nothing = dry_run.stderr.contains(" 0 new") || dry_run.stderr.contains("would keep");
                assert!(runs_nothing, "{name}: {}", dry_run.combined());
            }
            assert_eq!(job_ids(&submit(&cluster, submission, &[])), submission.jobs, "{name}");
        }
        let next = session.submit(&session.task(1));
        assert_eq!(next, fixture.last_job() + 1, "a resubmission has created a job");

        // The second job of the pipeline reads the first, so it must run again too.
        if let Some(pipeline) = submissions.get("pipeline") {
            let edited = Submission { stdin: pipeline.stdin.replace("east1", "east2"), ..pipeline.clone() };
            assert_eq!(job_ids(&submit(&cluster, &edited, &[])), [next + 1, next + 2]);
        }
    });
}

/// Runs today's CLI with the recorded environment and directory, which are part of a derived key.
fn submit(cluster: &Cluster, submission: &Submission, options: &[&str]) -> CliOutput {
    let input = cluster.directory().join("stdin");
    fs::write(&input, &submission.stdin).expect("a file can be written");

    let servers = cluster.servers().join(",");
    let mut arguments = vec!["--server", &servers, "submit"];
    arguments.extend(options);
    arguments.extend(submission.arguments.iter().map(String::as_str));

    let cli = Cli::new(&arguments).only_env(&submission.environment).current_dir("/".as_ref());
    cli.stdin(File::open(input).expect("the file exists").into()).run_ok()
}

fn job_ids(output: &CliOutput) -> Vec<u64> {
    output.stdout.lines().map(|line| line.parse().expect("a job ID")).collect()
}
