//! Opens the killed clusters that `scripts/dev/store-release` has recorded in `tests/fixtures/released/`.

use std::{
    env,
    fs::{self, File},
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};

use serde_json::Value;
use tempfile::TempDir;

use super::cluster::Cluster;

/// The archives that each release has. They contain the data of three nodes, and the release's responses.
#[derive(Clone, Copy)]
pub enum Archive {
    /// A drained cluster with every kind of row, and its backup.
    Stored,
    /// A cluster that was killed in the middle of its work. Nodes 1 and 2 have the end of that work only in their logs,
    /// and node 3 has it in its store.
    Busy,
}

impl Archive {
    fn file_name(self) -> &'static str {
        match self {
            Self::Stored => "stored.tar.gz",
            Self::Busy => "busy.tar.gz",
        }
    }

    /// The members' address in the stored data.
    fn host(self) -> &'static str {
        match self {
            Self::Stored => "127.0.0.31",
            Self::Busy => "127.0.0.32",
        }
    }

    /// Waits until no other test uses the archive's addresses.
    pub fn lock(self) -> File {
        // Another user's run can have left the file, which is then only readable.
        let path = env::temp_dir().join(format!("raftq-{}.lock", self.host()));
        let lock = File::open(&path).or_else(|_| File::create(&path)).expect("a file can be created");
        lock.lock().expect("a file can be locked");
        lock
    }

    /// Runs `test` for each release whose feature level is at least `first_level`, and reports all that fail.
    pub fn for_each_release(self, first_level: u32, test: impl Fn(&Fixture)) {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/released");
        let releases = fs::read_dir(directory).expect("there has been a release");
        let mut fixtures: Vec<_> =
            releases.map(|entry| Fixture::unpack(self, &entry.expect("the entry is readable").path())).collect();
        fixtures.retain(|fixture| fixture.feature_level() >= first_level);
        fixtures.sort_by_key(Fixture::feature_level);
        assert!(!fixtures.is_empty(), "no release has level {first_level}");

        let fails = |fixture: &&Fixture| {
            eprintln!("release {}", fixture.version);
            catch_unwind(AssertUnwindSafe(|| test(fixture))).is_err()
        };
        let failed: Vec<_> = fixtures.iter().filter(fails).map(|fixture| &fixture.version).collect();
        assert!(failed.is_empty(), "the test fails for {failed:?}");
    }
}

/// The unpacked archive of a release.
pub struct Fixture {
    pub version: String,
    pub answers: Value,
    archive: Archive,
    directory: TempDir,
}

impl Fixture {
    fn unpack(archive: Archive, release: &Path) -> Self {
        let directory = tempfile::Builder::new().prefix("raftq-").tempdir().expect("a directory can be created");
        run(Command::new("tar").arg("-xzf").arg(release.join(archive.file_name())).arg("-C").arg(directory.path()));

        let version = fs::read_to_string(release.join("version")).expect("each release has a version");
        let answers = fs::read(directory.path().join("answers.json")).expect("each archive has responses");
        let answers = serde_json::from_slice(&answers).expect("the responses are JSON");
        Self { version: version.trim().to_owned(), answers, archive, directory }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn feature_level(&self) -> u32 {
        let level = match self.archive {
            Archive::Stored => &self.answers["cluster"]["feature_level"],
            Archive::Busy => &self.answers["feature_level"],
        };
        serde_json::from_value(level.clone()).expect("each archive has its level")
    }

    /// Returns the release's view of each job.
    pub fn jobs(&self) -> impl Iterator<Item = (u64, &Value)> {
        let jobs = self.answers["jobs"].as_object().expect("the jobs are listed by ID").values();
        jobs.map(|job| (job["id"].as_u64().expect("a job has an ID"), job))
    }

    pub fn job_named(&self, name: &str) -> u64 {
        self.jobs().find(|(_, job)| job["name"] == name).unwrap_or_else(|| panic!("no job is named {name}")).0
    }

    pub fn last_job(&self) -> u64 {
        self.jobs().map(|(id, _)| id).max().expect("there were jobs")
    }

    /// Returns a wall clock offset at which none of the stored schedules and delays is due.
    pub fn wall_offset_ms(&self) -> i64 {
        let (last_change, pause_ms) = match self.archive {
            Archive::Stored => (&self.answers["drain"]["since"], 1_000),
            Archive::Busy => (&self.answers["jobs"][self.last_job().to_string()]["received_at"], 60_000),
        };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis();
        last_change.as_i64().expect("a time") + pause_ms - i64::try_from(now).expect("a time")
    }

    /// Gives three stopped nodes a copy of the stored data. The caller must hold the archive's [lock](Archive::lock).
    pub fn configure_cluster(&self) -> Cluster {
        let cluster = Cluster::builder().on_host(self.archive.host()).configure();
        for node in &cluster.nodes {
            fs::create_dir_all(node.data_dir().parent().expect("the path has a parent"))
                .expect("a directory can be created");
            run(Command::new("cp").arg("-a").arg(self.path(&format!("data{}", node.id))).arg(node.data_dir()));
            node.set_wall_clock_offset(self.wall_offset_ms());
        }
        cluster
    }

    /// Starts all stored nodes with this version, and waits for its newest level.
    pub fn start_cluster(&self) -> Cluster {
        let cluster = self.configure_cluster();
        cluster.heal();
        cluster.wait_for_newest_level();
        cluster
    }
}

fn run(command: &mut Command) {
    assert!(command.status().expect("the program is installed").success(), "{command:?} has failed");
}
