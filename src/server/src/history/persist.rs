//! The history file in the node's data directory, which preserves the charts across restarts.
//!
//! Nothing else depends on the file, so a failed write affects only the charts after the next start.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs, io,
    path::Path,
    sync::Arc,
};

use raftq_common::small_file;
use raftq_types::ids::JobId;
use serde::{Deserialize, Serialize};

use super::{HistoryPoint, activity};

const FILE: &str = "history.json";

/// The contents of the file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryFile {
    pub since: Option<u64>,
    pub hour: VecDeque<HistoryPoint>,
    pub day: VecDeque<HistoryPoint>,
    pub week: VecDeque<HistoryPoint>,
    pub year: VecDeque<HistoryPoint>,
    /// The last jobs of each schedule.
    pub schedules: BTreeMap<Arc<str>, BTreeSet<JobId>>,
}

impl HistoryFile {
    /// Reads the stored history. Points in the future came from a wrong clock and are dropped.
    pub fn read(data: &Path, now: u64) -> Self {
        let path = data.join(FILE);
        let stored = match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(io::Error::from),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        };
        let mut stored = stored.unwrap_or_else(|error| {
            tracing::warn!(path = %path.display(), %error, "cannot read the chart history; starting with empty charts");
            Self::default()
        });

        for points in [&mut stored.hour, &mut stored.day, &mut stored.week, &mut stored.year] {
            points.retain(|point| point.at <= now);
        }
        stored.since = stored.since.filter(|_| !stored.hour.is_empty() || !stored.day.is_empty());
        stored
    }

    pub fn write(&self, data: &Path) {
        let path = data.join(FILE);
        let written = serde_json::to_vec(self)
            .map_err(io::Error::from)
            .and_then(|bytes| small_file::replace(&path, bytes, small_file::PRIVATE_MODE));
        if let Err(error) = written {
            tracing::debug!(path = %path.display(), %error, "cannot write the chart history");
        }
    }
}

/// Deletes the history of a previous cluster from a node that does not belong to a cluster yet.
pub fn delete_history(data: &Path) {
    for path in [FILE, activity::FILE].map(|name| data.join(name)) {
        if let Err(error) = fs::remove_file(&path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %path.display(), %error, "cannot remove the chart history of the previous cluster");
        }
    }
}
