//! The private directory with the files through which a command receives input and returns results.
//!
//! Most commands write no files, so directories are reused. Creating and removing a directory each cost a write to the
//! file system's journal, and the replicated log would have to wait for these writes. Rejected alternative: using a
//! directory's timestamps to detect new files. Results would be lost on a file system with coarse timestamps.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Read},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use raftq_api::json;
use raftq_common::encoding;
use raftq_types::limits::CHECKPOINT_BYTES_MAX;
use serde::de::IgnoredAny;

use super::{cluster_access, jobs_file, scratch_root::ScratchRoot};
use crate::sys::user::OsUser;

/// Together with the kept output of both streams, these stay below the 2 MiB that a job may have in all
/// (docs/reference/limits.md).
pub const RESULT_BYTES_MAX: u64 = 512 * 1024;
pub const JOBS_BYTES_MAX: u64 = 1024 * 1024;

/// The names of all directories made here start with this.
const NAME_PREFIX: &str = "slot-";
const RESULT: &str = "result";
const JOBS: &str = "jobs";
const CHECKPOINT: &str = "checkpoint";
const RESULTS: &str = "results";
const SCRIPT: &str = "script";
const TOKEN: &str = "token";
const CA: &str = "ca.pem";

/// A runner's scratch directories, one for each concurrent attempt.
pub struct ScratchPool {
    pub(crate) root: Arc<ScratchRoot>,
    created_count: AtomicU64,
    idle: Mutex<Vec<ScratchDir>>,
}

/// The directory of one attempt.
pub struct ScratchDir {
    directory: PathBuf,
    /// The directory's owner, if the command runs as another user.
    owner: Option<OsUser>,
    variables: [(&'static str, String); 4],
    /// The CA file that the owner can read.
    owner_ca: Option<PathBuf>,
}

/// What a command left in its files.
#[derive(Debug, Default, PartialEq)]
pub struct ScratchResults {
    /// The result, as JSON.
    pub result: Option<String>,
    /// Specs of jobs, one JSON text each.
    pub jobs: Vec<String>,
    /// Whether the result had numbers that JSON cannot express, which are now `null`.
    pub had_non_finite: bool,
}

impl ScratchPool {
    pub fn new(root: Arc<ScratchRoot>) -> Self {
        Self { root, created_count: AtomicU64::new(0), idle: Mutex::default() }
    }

    /// An unused directory, if there is one. This does not touch the file system, so call [`ensure_directory`] before
    /// use.
    pub fn take_idle(&self) -> Option<ScratchDir> {
        self.idle.lock().expect("no holder of this lock panics").pop()
    }

    pub fn create(&self) -> io::Result<ScratchDir> {
        let number = self.created_count.fetch_add(1, Ordering::Relaxed);
        let scratch = ScratchDir::new(self.root.path().join(format!("{NAME_PREFIX}{number}")));
        ensure_directory(&scratch.directory)?;
        Ok(scratch)
    }

    /// Creates a directory for a command that runs as another user. The directory is never reused, because a process of
    /// that user may still know the path.
    pub fn create_for(&self, owner: OsUser) -> io::Result<ScratchDir> {
        Ok(ScratchDir { owner: Some(owner), ..self.create()? })
    }

    /// Returns a directory for reuse. The directory must be empty, or already removed if another user owned it.
    pub fn release(&self, scratch: ScratchDir) {
        if scratch.owner.is_some() {
            return;
        }
        self.idle.lock().expect("no holder of this lock panics").push(scratch);
    }
}

/// Creates a scratch directory unless it exists. A cleaner such as systemd-tmpfiles may have removed an idle one.
pub fn ensure_directory(directory: &Path) -> io::Result<()> {
    if directory.is_dir() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

pub fn remove_all(root: &Path) -> io::Result<()> {
    for entry in fs::read_dir(root)?.flatten() {
        if entry.file_name().to_string_lossy().starts_with(NAME_PREFIX) {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

impl ScratchDir {
    fn new(directory: PathBuf) -> Self {
        let path = |name: &str| directory.join(name).to_string_lossy().into_owned();
        let variables = [
            ("RAFTQ_RESULT_FILE", path(RESULT)),
            ("RAFTQ_JOBS_FILE", path(JOBS)),
            ("RAFTQ_CHECKPOINT_FILE", path(CHECKPOINT)),
            ("RAFTQ_RESULTS_FILE", path(RESULTS)),
        ];
        Self { directory, owner: None, variables, owner_ca: None }
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    pub fn owner(&self) -> Option<&OsUser> {
        self.owner.as_ref()
    }

    /// Transfers the directory and its input files to the owner.
    pub fn chown_to_owner(&self) -> io::Result<()> {
        self.owner.as_ref().map_or(Ok(()), |owner| owner.chown_directory(&self.directory))
    }

    /// Returns the environment variables that hold the file paths.
    pub fn variables(&self) -> &[(&'static str, String)] {
        &self.variables
    }

    pub fn result_file(&self) -> PathBuf {
        self.directory.join(RESULT)
    }

    pub fn jobs_file(&self) -> PathBuf {
        self.directory.join(JOBS)
    }

    pub fn checkpoint_file(&self) -> PathBuf {
        self.directory.join(CHECKPOINT)
    }

    pub fn results_file(&self) -> PathBuf {
        self.directory.join(RESULTS)
    }

    pub fn token_file(&self) -> PathBuf {
        self.directory.join(TOKEN)
    }

    /// Makes sure that the owner can read the CA.
    pub fn share_ca(&mut self, ca: &Path) -> io::Result<()> {
        if self.owner.is_some() {
            self.owner_ca = Some(cluster_access::share_ca(ca, self.directory.join(CA))?);
        }
        Ok(())
    }

    pub fn owner_ca(&self) -> Option<&Path> {
        self.owner_ca.as_deref()
    }

    /// Whether the next attempt can use the directory as it is. One that cannot be read was changed by the command.
    pub fn is_reusable(&self) -> bool {
        self.owner.is_none() && self.directory.read_dir().is_ok_and(|mut entries| entries.next().is_none())
    }

    /// Removes whatever the command wrote, and the directory itself, because the command may have changed that as well.
    pub fn clear(&self) -> io::Result<()> {
        match fs::remove_dir_all(&self.directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ if self.owner.is_some() => return Ok(()),
            _ => {}
        }
        ensure_directory(&self.directory)
    }

    /// Reads the files of a successful command. An error identifies the invalid file and the problem.
    pub fn read_results(&self) -> Result<ScratchResults, String> {
        let result =
            self.read_text("result file", &self.result_file(), RESULT_BYTES_MAX)?.filter(|text| !is_blank(text));
        let finite = result.as_deref().and_then(super::non_finite::replace_with_null);
        let had_non_finite = finite.is_some();
        let result = finite.or(result);
        if let Some(text) = &result {
            check_result(text).map_err(|error| format!("result file: {error}"))?;
        }

        let jobs = self.read_text("jobs file", &self.jobs_file(), JOBS_BYTES_MAX)?.unwrap_or_default();
        let jobs = jobs_file::split_specs(&jobs).map_err(|error| format!("jobs file: {error}"))?;
        Ok(ScratchResults { result, jobs, had_non_finite })
    }

    /// Reads the checkpoint, if there is one. An error explains why it cannot be stored, but does not stop the command.
    pub fn checkpoint(&self) -> Result<Option<Vec<u8>>, String> {
        self.read(&self.checkpoint_file(), CHECKPOINT_BYTES_MAX as u64)
            .map_err(|error| format!("checkpoint file: {error}"))
    }

    /// The file for a `shell` line that is too long for an argument.
    pub fn script_file(&self) -> PathBuf {
        self.directory.join(SCRIPT)
    }

    /// Reads text as any program may save it: a byte order mark is dropped.
    fn read_text(&self, name: &str, path: &Path, limit: u64) -> Result<Option<String>, String> {
        let read = self.read(path, limit).map_err(|error| format!("{name}: {error}"))?;
        let Some(bytes) = read else { return Ok(None) };
        encoding::decode_text(&bytes).map(Some).map_err(|fault| format!("{name}: {fault}"))
    }

    fn read(&self, path: &Path, limit: u64) -> io::Result<Option<Vec<u8>>> {
        let read = match &self.owner {
            Some(owner) => owner.read_file(path, limit)?,
            None => read(path, limit)?,
        };
        if read.as_ref().is_some_and(|bytes| bytes.len() as u64 > limit) {
            return Err(io::Error::other(format!("over {limit} bytes")));
        }
        Ok(read)
    }
}

fn check_result(text: &str) -> Result<(), String> {
    serde_json::from_str::<IgnoredAny>(text).map_err(|error| jobs_file::describe_syntax_error(text, &error))?;
    json::check(text)
}

fn is_blank(text: &str) -> bool {
    text.trim().is_empty()
}

/// Returns `None` if the file does not exist. Reads only regular files, because reading a FIFO could block forever.
/// Reads one byte past the limit, so that the caller can detect an oversized file.
fn read(path: &Path, limit: u64) -> io::Result<Option<Vec<u8>>> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_file() => {}
        Ok(_) => return Err(io::Error::other("not a regular file")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    }

    let mut bytes = Vec::new();
    File::open(path)?.take(limit + 1).read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn scratch_pool() -> (tempfile::TempDir, ScratchPool) {
        let root = tempfile::tempdir().unwrap();
        let scratch_pool = ScratchPool::new(Arc::new(ScratchRoot::create_in(root.path()).unwrap()));
        (root, scratch_pool)
    }

    fn written(result: &[u8], jobs: &[u8]) -> Result<ScratchResults, String> {
        let (_all, scratch_pool) = scratch_pool();
        let scratch = scratch_pool.create().unwrap();
        fs::write(scratch.result_file(), result).unwrap();
        fs::write(scratch.jobs_file(), jobs).unwrap();
        scratch.read_results()
    }

    #[test]
    fn read_accepts_valid_scratch_files() {
        let expected = ScratchResults {
            result: Some("{\"a\": 1}\n".into()),
            jobs: vec!["{}".into(), "7".into()],
            had_non_finite: false,
        };
        assert_eq!(written(b"{\"a\": 1}\n", b"{}\n\n7\n"), Ok(expected));
        assert_eq!(written(b" \n", b""), Ok(ScratchResults::default()));
    }

    #[test]
    fn read_accepts_foreign_encodings() {
        let expected = |result: &str| ScratchResults {
            result: Some(result.into()),
            jobs: vec!["{}".into(), "{}".into()],
            had_non_finite: false,
        };
        assert_eq!(written(b"\xef\xbb\xbf7", b"\xef\xbb\xbf{}\r\n\r\n{}\r\n"), Ok(expected("7")));
        assert_eq!(written(b"\xff\xfe7\0", b"\xfe\xff\0{\0}\0\n\0{\0}"), Ok(expected("7")));
        assert_eq!(written(b"\xef\xbb\xbf", b"\xef\xbb\xbf\r\n"), Ok(ScratchResults::default()));
    }

    #[test]
    fn deleted_idle_scratch_is_recreated() {
        let (root, scratch_pool) = scratch_pool();
        scratch_pool.release(scratch_pool.create().unwrap());
        fs::remove_dir_all(root.path()).unwrap();

        let scratch = scratch_pool.take_idle().unwrap();
        assert!(!scratch.is_reusable());

        ensure_directory(scratch.directory()).unwrap();
        assert!(scratch.is_reusable());

        fs::write(scratch.result_file(), "7").unwrap();
        assert!(!scratch.is_reusable());
    }

    #[test]
    fn read_rejects_invalid_scratch_files() {
        for (result, jobs, because) in [
            (&b"{"[..], &b""[..], "result file: line 1: this is not JSON: unexpected end of input"),
            (b"1e400", b"", "result file: number out of range"),
            (b"\xff", b"", "result file: byte 0xff"),
            (&[b'1'; RESULT_BYTES_MAX as usize + 1], b"", "result file: over"),
            (b"", b"{}\nls -l\n", "jobs file: line 2: this is not JSON"),
            (b"", &[b'1'; JOBS_BYTES_MAX as usize + 1], "jobs file: over"),
        ] {
            let error = written(result, jobs).unwrap_err();
            assert!(error.starts_with(because), "{error}");
        }
    }

    #[test]
    fn scratch_is_private_and_emptied_between_jobs() {
        let (_all, scratch_pool) = scratch_pool();
        let scratch = scratch_pool.create().unwrap();
        assert_eq!(scratch.directory.metadata().unwrap().permissions().mode() & 0o777, 0o700);

        fs::create_dir(scratch.result_file()).unwrap();
        scratch.clear().unwrap();
        assert_eq!(fs::read_dir(&scratch.directory).unwrap().count(), 0);

        fs::remove_dir(&scratch.directory).unwrap();
        scratch.clear().unwrap();

        scratch_pool.release(scratch);
        assert!(scratch_pool.take_idle().is_some());
        assert!(scratch_pool.take_idle().is_none());
    }
}
