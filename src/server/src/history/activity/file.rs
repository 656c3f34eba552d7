//! The file that preserves the activity across restarts.
//!
//! Nothing else depends on the file, so it is ignored if its checksum is wrong.

use std::{fs, io, path::Path};

use raftq_common::small_file;
use raftq_types::codec::{self, Format};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    intervals::Intervals,
    recent::{RecentAttempts, RecentAttemptsV1},
};

pub const FILE: &str = "activity.bin";
/// The file's first byte. Increase it when the layout changes.
const VERSION: u8 = 2;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActivityFile {
    /// The cluster to which `index` refers.
    pub cluster: Option<u128>,
    /// The last log entry that was counted. A restarted node applies earlier entries again.
    pub index: u64,
    pub intervals: Intervals,
    pub recent: RecentAttempts,
}

type ActivityFileV1 = (Option<u128>, u64, Intervals, RecentAttemptsV1);

impl ActivityFile {
    pub fn read(data_dir: &Path) -> Self {
        let path = data_dir.join(FILE);
        fs::read(&path).and_then(|bytes| Self::decode(&bytes)).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), %error, "cannot read the queue statistics; starting over");
            }
            Self::default()
        })
    }

    /// Returns the size of the file.
    pub fn write(&self, data_dir: &Path) -> io::Result<usize> {
        let body = codec::encode(Format::META, self);
        let bytes = [&[VERSION][..], &xxh3_64(&body).to_le_bytes(), &body].concat();
        small_file::replace(&data_dir.join(FILE), &bytes, small_file::PRIVATE_MODE).map(|()| bytes.len())
    }

    fn decode(bytes: &[u8]) -> io::Result<Self> {
        let checked = bytes.split_first().and_then(|(version, rest)| {
            let (checksum, body) = rest.split_first_chunk()?;
            (u64::from_le_bytes(*checksum) == xxh3_64(body)).then_some((*version, body))
        });
        match checked {
            Some((VERSION, body)) => codec::decode(Format::META, body).map_err(io::Error::other),
            Some((1, body)) => {
                let old: ActivityFileV1 = codec::decode(Format::META, body).map_err(io::Error::other)?;
                let (cluster, index, intervals, recent) = old;
                Ok(Self { cluster, index, intervals, recent: recent.into() })
            }
            _ => Err(io::Error::other("the file is damaged or was written by another version")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::intervals::{Sample, SeriesKey},
        *,
    };

    #[test]
    fn read_returns_what_was_written_unless_it_is_damaged() {
        let data = tempfile::tempdir().unwrap();
        let mut file = ActivityFile { cluster: Some(u128::MAX), index: 7, ..ActivityFile::default() };
        for at in [60_000, 120_000] {
            file.intervals.advance(at, at);
            file.intervals.record(&SeriesKey { queue: Some("q".into()), name: None }, Sample::Failed { run_ms: 3 });
        }
        file.write(data.path()).unwrap();
        assert_eq!(ActivityFile::read(data.path()), file);

        let mut bytes = fs::read(data.path().join(FILE)).unwrap();
        *bytes.last_mut().expect("not empty") ^= 1;
        fs::write(data.path().join(FILE), bytes).unwrap();
        assert_eq!(ActivityFile::read(data.path()), ActivityFile::default());
    }

    #[test]
    fn decode_of_first_version_keeps_the_statistics() {
        let mut file = ActivityFile { cluster: Some(3), index: 7, ..ActivityFile::default() };
        file.intervals.advance(60_000, 60_000);
        let body =
            codec::encode(Format::META, &(file.cluster, file.index, &file.intervals, RecentAttemptsV1::default()));
        let bytes = [&[1][..], &xxh3_64(&body).to_le_bytes(), &body].concat();
        assert_eq!(ActivityFile::decode(&bytes).expect("a valid file"), file);
    }
}
