//! Compares and updates the records of a keyed job's files (docs/reference/files.md). Requires feature level 16.

use std::sync::Arc;

use raftq_types::{ids::JobId, job::Spec, limits};

use super::execute::set_spec_size;
use crate::{
    context::{ApplyContext, attempt, stream_files},
    rows::{SubmittedSpec, keys},
};

/// Returns whether job `id`, which has the spec `stored`, must run again because of the files that `new` reports.
pub fn is_outdated(id: JobId, stored: &Spec, new: &Spec) -> bool {
    new.has_changed_files(stored) || new.files.as_ref().is_some_and(|files| files.incomplete_job == Some(id))
}

/// Gives a kept job the submission's record. The job may have had none, or may have declared other outputs.
pub fn update_record(context: &mut ApplyContext, id: JobId, new: &Spec) {
    let Some(files) = &new.files else { return };
    let SubmittedSpec { mut spec, submitted_at } = context.read(keys::Spec(id)).expect("each job has a spec");
    if spec.files.as_ref().is_some_and(|old| old.inputs == files.inputs && old.outputs == files.outputs) {
        return;
    }

    Arc::make_mut(&mut spec).files = Some(files.clone());
    let spec_bytes = spec.bytes();
    let fits_job =
        context.find_unchecked(id).is_some_and(|found| attempt::spec_fits_size_limit(found.job(), spec_bytes));
    if fits_job && spec_bytes <= limits::JOB_BYTES_MAX {
        stream_files::index(context, id, &spec);
        context.put_spec(id, spec, submitted_at);
        set_spec_size(context, id, spec_bytes);
    }
}
