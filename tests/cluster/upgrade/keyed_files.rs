//! Keyed jobs that a release has submitted with inputs and outputs run again only if one of their files has changed.
//!
//! `scripts/dev/release_recording/keyed_files.py` has the submissions.

use std::{
    collections::BTreeMap,
    fs::{self, File, Permissions},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    time::{Duration, UNIX_EPOCH},
};

use serde::Deserialize;

use crate::harness::{Cli, Cluster, Session, fixtures::Archive, skip_unless_root};

/// The first level whose jobs record their files.
const FILES_LEVEL: u32 = 16;

/// The submitting directory, which is deleted on drop. The archive's lock also covers its fixed path.
#[derive(Deserialize)]
struct Project {
    directory: PathBuf,
    environment: BTreeMap<String, String>,
    files: BTreeMap<PathBuf, StoredFile>,
    submissions: BTreeMap<String, Submission>,
}

#[derive(Deserialize)]
struct StoredFile {
    text: String,
    mode: u32,
    modified_ms: u64,
}

#[derive(Deserialize)]
struct Submission {
    arguments: Vec<String>,
    /// The IDs that the released CLI printed.
    jobs: Vec<u64>,
}

#[test]
fn resubmit_jobs_with_files_of_each_release_repeats_only_changes() {
    // The keys cover their user, who was root in the recording.
    if skip_unless_root() {
        return;
    }

    let _lock = Archive::Busy.lock();
    Archive::Busy.for_each_release(FILES_LEVEL, |fixture| {
        let cluster = fixture.start_cluster();
        let session = Session::new(&cluster, "q");
        let project = Project::deserialize(&fixture.answers["keyed_files"]).expect("the recording is valid");
        project.create_files();

        for (name, submission) in &project.submissions {
            assert_eq!(project.submit(&cluster, name), submission.jobs, "{name}");
        }
        let next = session.submit(&session.task(1));
        assert_eq!(next, fixture.last_job() + 1, "a resubmission has created a job");

        fs::write(project.directory.join("data/a.csv"), "1\n2\n3\n").expect("a file can be written");
        assert_eq!(project.submit(&cluster, "fits"), [next + 1, project.submissions["fits"].jobs[1]]);
        session.wait_status(next + 1, "success");

        fs::remove_file(project.directory.join("sorted.txt")).expect("the output exists");
        assert_eq!(project.submit(&cluster, "stdin"), [next + 2]);
        session.wait_status(next + 2, "success");
    });
}

impl Project {
    fn create_files(&self) {
        // A killed test can have left the directory.
        if self.directory.exists() {
            fs::remove_dir_all(&self.directory).expect("the directory can be deleted");
        }
        fs::create_dir(&self.directory).expect("a directory can be created");

        for (name, file) in &self.files {
            let path = self.directory.join(name);
            fs::create_dir_all(path.parent().expect("the path has a parent")).expect("a directory can be created");
            fs::write(&path, &file.text).expect("a file can be written");
            fs::set_permissions(&path, Permissions::from_mode(file.mode)).expect("the file exists");
            let modified = UNIX_EPOCH + Duration::from_millis(file.modified_ms);
            File::open(&path).and_then(|file| file.set_modified(modified)).expect("the file exists");
        }
    }

    /// Repeats a submission with today's CLI, and returns the IDs that it prints.
    fn submit(&self, cluster: &Cluster, name: &str) -> Vec<u64> {
        let servers = cluster.servers().join(",");
        let mut arguments = vec!["--server", &servers, "submit"];
        arguments.extend(self.submissions[name].arguments.iter().map(String::as_str));

        let output = Cli::new(&arguments).only_env(&self.environment).current_dir(&self.directory).run_ok();
        output.stdout.lines().map(|line| line.parse().expect("a job ID")).collect()
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.directory));
    }
}
