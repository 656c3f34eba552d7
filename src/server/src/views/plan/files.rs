//! Lists the files of other jobs that a submitter must know: those that upstream jobs write, which it must not compare,
//! and those of the jobs that a row has submitted, which it must compare (docs/reference/files.md).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_api::{
    endpoints::{FileRecord, OwnedFiles},
    spec::exec_args::output_files,
};
use raftq_core::{
    query::lineage,
    rows::{RowReader, batches::read_memberships},
};
use raftq_types::{
    ids::JobId,
    job::{Job, JobRef, Payload, Spec, Status},
};

use super::{Planner, ROWS_PER_LOCK, is_member};
use crate::views::{jobs::read, stepwise::Stepwise};

impl Planner<'_> {
    /// Returns the files of the jobs that a dependency stands for, and of all jobs on which those depend.
    /// Unless `sought` is empty, the search ends once it has found all of those.
    pub(super) fn upstream_files(&self, on: &JobRef, sought: &BTreeSet<Arc<str>>) -> Vec<Arc<str>> {
        let rows = read::query_and_pin(self.view, |_| ()).rows;
        let mut seen = BTreeSet::from([on.clone()]);
        let mut pending = vec![on.clone()];
        let mut files = Vec::new();
        let mut found = BTreeSet::new();

        while let Some(on) = pending.pop() {
            let ids = match &on {
                JobRef::Id(id) => vec![*id],
                JobRef::Group(group) => self.members_of(&*rows, group),
                JobRef::Back(_) | JobRef::Named(_) => Vec::new(),
            };
            for (id, spec) in ids.into_iter().filter_map(|id| Some((id, read::stored_spec(&*rows, id)?))) {
                pending.extend(spec.awaited().filter(|on| seen.insert(JobRef::clone(on))).cloned());

                let written = written_files(id, &spec);
                if !written.is_empty() && self.can_read(id) {
                    found.extend(written.iter().filter_map(|file| sought.get(file)));
                    files.extend(written);
                }
                if !sought.is_empty() && found.len() == sought.len() {
                    return files;
                }
            }
        }
        files
    }

    /// Returns `None` if the job has submitted no job that has files.
    pub(super) fn owned_files(&self, rows: &dyn RowReader, owner: &Job) -> Option<Box<OwnedFiles>> {
        let mut files = OwnedFiles::default();
        for (id, spec) in self.with_successors(rows, lineage::keyed_descendants(rows, owner.first_of_chain())) {
            let Some(record) = spec.files.as_deref().filter(|_| self.is_own(&spec) && self.can_read(id)) else {
                continue;
            };
            let FileRecord { inputs, outputs, .. } = record.into();
            files.inputs.extend(inputs);
            files.written.extend(written_files(id, &spec));

            let has_succeeded =
                || read::read_finished_job(rows, id).is_some_and(|found| found.job.status() == Status::Success);
            if !outputs.is_empty() && has_succeeded() {
                files.outputs.extend(outputs);
            }
        }
        files.inputs.sort_unstable();
        files.inputs.dedup();
        (!files.inputs.is_empty() || !files.outputs.is_empty()).then(|| Box::new(files))
    }

    /// Adds the newest job of each key. Another submitter may have replaced a shared job after an edit that has since
    /// been undone, and the results are then those of the successor.
    fn with_successors(
        &self,
        rows: &dyn RowReader,
        mut jobs: BTreeMap<JobId, Arc<Spec>>,
    ) -> BTreeMap<JobId, Arc<Spec>> {
        let readers = jobs.values().filter(|spec| spec.files.as_ref().is_some_and(|files| !files.inputs.is_empty()));
        let newest = readers.filter_map(|spec| self.newest_job(spec.unique.as_ref()?));
        let successors: Vec<JobId> = newest.filter(|id| !jobs.contains_key(id)).collect();

        jobs.extend(successors.into_iter().filter_map(|id| Some((id, read::stored_spec(rows, id)?))));
        jobs
    }

    fn members_of(&self, rows: &dyn RowReader, group: &Arc<str>) -> Vec<JobId> {
        let submitter = &self.submitter;
        let table = self.view.step(|state, rows| state.table_batch(rows, group, &submitter.user, submitter.sender));
        let Some(batch) = &table.batch else { return Vec::new() };
        let is_in_batch =
            |id: &JobId| read_memberships(rows, *id).iter().any(|place| place.batch == batch.id && is_member(place));

        let mut members = Vec::new();
        let mut after = JobId(0);
        loop {
            let page = table.listed.candidates_after(rows, after, ROWS_PER_LOCK);
            let Some(last) = page.last() else { return members };
            after = *last;
            members.extend(page.into_iter().filter(is_in_batch));
        }
    }

    fn can_read(&self, id: JobId) -> bool {
        if self.submitter.scope.as_ref().is_none_or(|scope| !scope.is_enforced()) {
            return true;
        }
        let jobs = read::read_jobs(self.view, &[id], &[]);
        jobs.value.into_iter().flatten().any(|mut details| self.is_visible(&*jobs.rows, &mut details))
    }
}

/// Returns a job's declared outputs, and the files that receive its standard output and error.
fn written_files(id: JobId, spec: &Spec) -> Vec<Arc<str>> {
    let declared = spec.files.iter().flat_map(|files| &files.outputs);
    let mut files: Vec<Arc<str>> = declared.map(|path| (**path).into()).collect();

    for op in spec.ops.iter().filter(|op| op.stream_files().next().is_some()) {
        if let Payload::Args(args) = &op.payload
            && let Ok(args) = serde_json::from_str(&args.0)
        {
            files.extend(output_files(&args, id.0).into_iter().map(|(_, path)| path.into()));
        }
    }
    files
}
