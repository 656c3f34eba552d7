//! What a keyed submission records with its jobs: their keys, and the submitting directory.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use raftq_api::endpoints::PlanResponse;
use serde_json::json;

use super::KeyedList;
use crate::{error::CliError, spec_args::cwd::resolve_working_dir};

/// Empty if the cluster does not record keys yet.
#[derive(Default)]
pub struct Labels {
    /// The key of each line, and its group.
    keys: Vec<(String, Arc<str>)>,
    pub(super) directory: Option<Arc<str>>,
}

impl Labels {
    /// Rejects a submission to the batch of another directory. `batches` has the groups to which the keys belong.
    pub(super) fn new(
        list: &KeyedList,
        batches: &BTreeMap<Arc<str>, PlanResponse>,
        new_batch: bool,
    ) -> Result<Self, CliError> {
        let Some(first) = batches.values().next().filter(|batch| batch.records_keys == Some(true)) else {
            return Ok(Self::default());
        };
        let mut directory = match &first.inherited_directory {
            Some(inherited) => Some(inherited.clone()).filter(|path| !path.is_empty()),
            None => resolve_working_dir(None).ok().map(|current| current.resolved.into()),
        };

        for (group, batch) in batches {
            let (Some(own), Some(other)) = (&mut directory, &batch.directory) else { continue };
            if is_same_directory(own, other) {
                // The cluster compares the text.
                own.clone_from(other);
            } else if !new_batch {
                return Err(CliError::usage(format!(
                    "cannot submit from {own}: the keys of group `{group}` belong to {other}; submit from there, use \
                     another group, or add --new-batch to transfer the name"
                )));
            }
        }

        let groups = list.versions.iter().map(|line| line.groups[0].clone());
        Ok(Self { keys: list.names.iter().cloned().zip(groups).collect(), directory })
    }

    /// Returns the labels of the lines at these positions.
    pub fn select(&self, positions: impl Iterator<Item = usize>) -> Self {
        Self {
            keys: positions.filter_map(|at| self.keys.get(at).cloned()).collect(),
            directory: self.directory.clone(),
        }
    }

    /// Returns the fields of a request that submits the lines at these positions, each followed by a comma.
    pub fn fields(&self, positions: impl Iterator<Item = usize>) -> String {
        let keys = positions.filter_map(|at| self.keys.get(at));
        let keys: Vec<_> = keys.map(|(name, group)| json!({ "name": name, "group": group })).collect();
        if keys.is_empty() {
            return String::new();
        }
        format!(r#""keys":{},"directory":{},"#, json!(keys), json!(self.directory))
    }
}

/// A project can be reached through several links.
fn is_same_directory(a: &str, b: &str) -> bool {
    let resolve = |path: &str| Path::new(path).canonicalize().unwrap_or_else(|_| path.into());
    resolve(a) == resolve(b)
}
