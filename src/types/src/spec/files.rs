//! The files that a job reads and writes (docs/reference/files.md).

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{OpSpec, Payload, Spec, is_command};
use crate::ids::JobId;

/// What the submitter of a keyed job has found out about its files. The cluster never reads them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrackedFiles {
    /// The path of each input with a digest of its content, in sorted order.
    pub inputs: Vec<(Box<str>, Box<str>)>,
    pub outputs: Vec<Box<str>>,
    /// A job that has not done this work, because one of its outputs is missing.
    pub incomplete_job: Option<JobId>,
}

impl TrackedFiles {
    pub(super) fn bytes(&self) -> usize {
        let inputs = self.inputs.iter().map(|(path, digest)| path.len() + digest.len() + 2);
        inputs.chain(self.outputs.iter().map(|path| path.len() + 1)).sum()
    }
}

impl Spec {
    /// Returns whether an input was added, changed or removed since `earlier`. Work without a record is unchanged.
    pub fn has_changed_files(&self, earlier: &Self) -> bool {
        let Some((new, old)) = self.files.as_ref().zip(earlier.files.as_ref()) else { return false };
        new.inputs != old.inputs
    }

    /// Identifies the files that receive the standard output or error of the job's commands.
    pub fn stream_files(&self) -> impl Iterator<Item = u64> {
        self.ops.iter().flat_map(OpSpec::stream_files)
    }
}

impl OpSpec {
    pub fn stdout_file(&self) -> Option<u64> {
        self.stream_file("\"stdout_file\"")
    }

    pub fn stream_files(&self) -> impl Iterator<Item = u64> {
        self.stdout_file().into_iter().chain(self.stream_file("\"stderr_file\""))
    }

    /// Returns a digest of the absolute path. A path with `%j` has none, because no other job can name that file.
    fn stream_file(&self, field: &str) -> Option<u64> {
        let Payload::Args(args) = &self.payload else { return None };
        if !is_command(&self.kind) {
            return None;
        }

        let file = string_field(&args.0, field).filter(|file| !file.contains("%j"))?;
        let directory = string_field(&args.0, "\"cwd\"").or_else(|| string_field(&args.0, "\"RAFTQ_SUBMIT_DIR\""));
        let directory = directory.filter(|_| !file.starts_with('/')).unwrap_or_default();

        let mut parts = Vec::new();
        for part in directory.split('/').chain(file.split('/')) {
            match part {
                "" | "." => {}
                ".." => drop(parts.pop()),
                name => parts.push(name),
            }
        }
        Some(xxh3_64(parts.join("/").as_bytes()))
    }
}

/// Returns the string that follows a quoted name, with its escapes. The state machine has no JSON parser, and needs
/// none for this, because a quote inside a string is always escaped.
fn string_field<'j>(json: &'j str, quoted_name: &str) -> Option<&'j str> {
    let value = json.match_indices(quoted_name).find_map(|(start, _)| {
        json[start + quoted_name.len()..].trim_start().strip_prefix(':')?.trim_start().strip_prefix('"')
    })?;

    let mut is_escaped = false;
    let end = value.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    })?;
    Some(&value[..end])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::{Json, KIND_EXEC_TO_FILES};

    fn stdout_file(args: &str) -> Option<u64> {
        OpSpec::new(KIND_EXEC_TO_FILES, Payload::Args(Json(args.into()))).stdout_file()
    }

    #[test]
    fn stdout_file_in_any_spelling_is_one_file() {
        for args in [
            r#"{"cwd":"/a","stdout_file":"/p/q\"r"}"#,
            r#"{"cwd":"/p/","stdout_file":"./q\"r"}"#,
            r#"{"argv":["cwd","stdout_file"], "stdout_file": "../q\"r", "cwd": "/p/x"}"#,
            r#"{"env":{"RAFTQ_SUBMIT_DIR":"/p"},"stdout_file":"q\"r"}"#,
        ] {
            assert_eq!(stdout_file(args), Some(xxh3_64(br#"p/q\"r"#)), "{args}");
        }
    }

    #[test]
    fn stdout_file_in_shell_text_or_with_job_id_is_ignored() {
        assert_eq!(stdout_file(r#"{"shell":"echo \"stdout_file\":\"a\""}"#), None);
        assert_eq!(stdout_file(r#"{"shell":"ls","stdout_file":"out-%j"}"#), None);
    }
}
