//! Finds the directory to which a submission's keys belong.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use raftq_api::endpoints::PlanResponse;

use crate::{error::CliError, spec_args::cwd::resolve_working_dir};

/// Rejects a submission to the batch of another directory. `batches` has the groups to which the keys belong.
pub fn find(batches: &BTreeMap<Arc<str>, PlanResponse>, new_batch: bool) -> Result<Option<Arc<str>>, CliError> {
    let mut directory = match batches.values().next().and_then(|batch| batch.inherited_directory.clone()) {
        Some(inherited) => Some(inherited).filter(|path| !path.is_empty()),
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
    Ok(directory)
}

/// A project can be reached through several links.
fn is_same_directory(a: &str, b: &str) -> bool {
    let resolve = |path: &str| Path::new(path).canonicalize().unwrap_or_else(|_| path.into());
    resolve(a) == resolve(b)
}
