//! Moves aside output that a previous cluster left on this node.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt,
    path::PathBuf,
};

use super::{OutputStore, layout};

impl OutputStore {
    /// Moves all output into a subdirectory, and returns its path. This is for a node that belongs to no cluster yet,
    /// because the next cluster reuses the same job IDs. The files are not deleted, because they may belong to a
    /// cluster that is about to be restored.
    pub fn quarantine(&self) -> io::Result<Option<PathBuf>> {
        let groups = layout::list_groups(self.root())?;
        if groups.is_empty() {
            return Ok(None);
        }

        let mut candidates = (1..=u32::MAX).map(|number| self.root().join(format!("earlier-{number}")));
        let destination = candidates.find(|path| !path.exists()).expect("nobody forms so many clusters");
        DirBuilder::new().mode(0o700).create(&destination)?;

        for group in groups {
            fs::rename(group.path_in(self.root()), group.path_in(&destination))?;
        }
        self.index().clear();
        Ok(Some(destination))
    }
}

#[cfg(test)]
mod tests {
    use raftq_types::ids::{JobId, LeaseId};
    use tempfile::TempDir;

    use super::*;
    use crate::{AttemptId, OutputLimits, Stream};

    const ATTEMPT: AttemptId = AttemptId { job: JobId(1), lease: LeaseId(1) };

    fn empty_store() -> (TempDir, OutputStore) {
        let directory = TempDir::new().unwrap();
        let outputs = OutputStore::new(directory.path().join("output"), OutputLimits::default());
        (directory, outputs)
    }

    fn write_stdout(outputs: &OutputStore, text: &str) {
        outputs.put(ATTEMPT, Stream::Stdout, 0, text.as_bytes()).unwrap();
        assert_eq!(read_stdout(outputs).as_deref(), Some(text));
        outputs.close_attempt(ATTEMPT);
    }

    fn read_stdout(outputs: &OutputStore) -> Option<String> {
        let chunk = outputs.read(ATTEMPT, Stream::Stdout, 0, 100).unwrap()?;
        Some(String::from_utf8_lossy(&chunk.bytes).into_owned())
    }

    #[test]
    fn quarantine_without_output_does_nothing() {
        let (_directory, outputs) = empty_store();

        assert_eq!(outputs.quarantine().unwrap(), None);
    }

    #[test]
    fn quarantine_moves_output_of_each_cluster_to_a_new_directory() {
        let (_directory, outputs) = empty_store();

        for (text, directory_name) in [("the first", "earlier-1"), ("second", "earlier-2")] {
            write_stdout(&outputs, text);

            let destination = outputs.quarantine().unwrap();

            assert_eq!(destination, Some(outputs.root().join(directory_name)));
            assert_eq!(read_stdout(&outputs), None);
            assert_eq!(outputs.attempts(), []);
        }
    }

    #[test]
    fn quarantined_output_is_served_after_it_is_moved_back() {
        let (_directory, outputs) = empty_store();
        for text in ["the first", "second"] {
            write_stdout(&outputs, text);
            outputs.quarantine().unwrap();
        }

        fs::rename(outputs.root().join("earlier-1/0"), outputs.root().join("0")).unwrap();
        assert_eq!(read_stdout(&outputs).as_deref(), Some("the first"));

        outputs.scan(0).unwrap();
        assert_eq!(outputs.unreplicated_count(), 1, "no other member has a copy");
    }
}
