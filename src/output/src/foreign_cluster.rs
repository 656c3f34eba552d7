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
        let groups = layout::list_group_dirs(self.root())?;
        if groups.is_empty() {
            return Ok(None);
        }
        let mut places = (1..=u32::MAX).map(|number| self.root().join(format!("earlier-{number}")));
        let place = places.find(|place| !place.exists()).expect("nobody forms so many clusters");
        DirBuilder::new().mode(0o700).create(&place)?;
        for group in groups {
            fs::rename(group.path(), place.join(group.file_name()))?;
        }
        self.index().clear();
        Ok(Some(place))
    }
}

#[cfg(test)]
mod tests {
    use raftq_types::ids::{JobId, LeaseId};
    use tempfile::TempDir;

    use super::*;
    use crate::{AttemptId, OutputLimits, Stream};

    #[test]
    fn foreign_cluster_output_is_quarantined_and_restorable() {
        let directory = TempDir::new().unwrap();
        let outputs = OutputStore::new(directory.path().join("output"), OutputLimits::default());
        assert_eq!(outputs.quarantine().expect("nothing to do"), None);

        let run = AttemptId { job: JobId(1), lease: LeaseId(1) };
        let text = || outputs.read(run, Stream::Stdout, 0, 100).unwrap().map(|chunk| chunk.bytes);
        for (number, written) in ["the first", "second"].into_iter().enumerate() {
            outputs.put(run, Stream::Stdout, 0, written.as_bytes()).unwrap();
            assert_eq!(text().as_deref(), Some(written.as_bytes()));
            outputs.close_attempt(run);
            let destination = outputs.root().join(format!("earlier-{}", number + 1));
            assert_eq!(outputs.quarantine().unwrap(), Some(destination));
            assert_eq!(text(), None);
            assert_eq!(outputs.attempts(), []);
        }

        fs::rename(outputs.root().join("earlier-1/0"), outputs.root().join("0")).expect("moved back");
        assert_eq!(text().as_deref(), Some(&b"the first"[..]));
        outputs.scan(0).unwrap();
        assert_eq!(outputs.unreplicated_count(), 1, "nobody has a copy now");
    }
}
