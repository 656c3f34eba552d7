//! Indexes jobs by the files that receive their standard output or error, so that a replacing job can start its file
//! afresh without erasing another job's output ([`crate::query::stream_files`]).
//!
//! A successor takes over the rows of the job that it replaces. A file therefore has one row for each piece of work.

use raftq_types::{ids::JobId, job::Spec};

use crate::{context::ApplyContext, query::stream_files::INHERITED, rows::keys};

/// Records the files of a job, unless it already has their rows.
pub fn index(context: &mut ApplyContext, id: JobId, spec: &Spec) {
    for file in indexed_files(context, spec) {
        if context.read(keys::StreamFile(file, id)).is_none() {
            context.state.changes.put(keys::StreamFile(file, id), 0);
        }
        context.list_as_not_plain(id);
    }
}

/// Updates the rows of an edited job.
pub fn reindex(context: &mut ApplyContext, id: JobId, old: &Spec, new: &Spec) {
    let files = indexed_files(context, new);
    let mut former = indexed_files(context, old);
    former.retain(|file| !files.contains(file));

    for file in former {
        context.state.changes.delete(keys::StreamFile(file, id));
    }
    index(context, id, new);
}

/// Gives a new job the files that it has in common with the job that it replaces.
pub fn pass_on(context: &mut ApplyContext, id: JobId, successor: JobId, spec: &Spec) {
    for file in indexed_files(context, spec) {
        if context.read(keys::StreamFile(file, id)).is_some() {
            context.state.changes.delete(keys::StreamFile(file, id));
            context.state.changes.put(keys::StreamFile(file, successor), INHERITED);
        }
    }
}

fn indexed_files(context: &ApplyContext, spec: &Spec) -> Vec<u64> {
    if context.state.rules().replacements_restart_output { spec.stream_files().collect() } else { Vec::new() }
}
