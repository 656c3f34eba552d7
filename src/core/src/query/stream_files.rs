//! Decides whether a job starts its output file afresh (docs/reference/files.md, Standard output).

use raftq_types::{
    ids::JobId,
    job::{OpSpec, Spec},
};

use crate::rows::{RowReader, TypedRows, keys};

/// The value of a row that a job has taken over from the job that it replaces.
pub(crate) const INHERITED: u64 = 1;

/// Returns whether this op's file has the output of the job that it replaces, and no other job names that file.
pub fn replaces_stdout(rows: &dyn RowReader, id: JobId, spec: &Spec, op: u32) -> bool {
    let Some(file) = spec.ops.get(op as usize).and_then(OpSpec::stdout_file) else { return false };
    let is_first_writer = spec.ops[..op as usize].iter().flat_map(OpSpec::stream_files).all(|other| other != file);
    let jobs = || rows.scan_prefix(keys::StreamFile(file, JobId(0))).map_first(2, |keys::StreamFile(_, job), _| job);

    is_first_writer && rows.read(keys::StreamFile(file, id)) == Some(INHERITED) && jobs() == [id]
}

/// Returns the outputs with which the worker must compare this op's files. Only the worker can follow links.
pub fn declared_outputs(spec: &Spec, op: &OpSpec) -> Vec<String> {
    match &spec.files {
        Some(files) if op.stream_files().next().is_some() => files.outputs.iter().map(ToString::to_string).collect(),
        _ => Vec::new(),
    }
}
