//! Adds the changed steps to the results of `record` calls, so that a run learns of its waits without another request.

use std::{collections::BTreeSet, sync::Arc};

use raftq_api::{LeaseItem, LeaseResult, StopCause};
use raftq_raft::{Consistency, StateView};
use raftq_types::{ids::JobId, job::StopRequest};

use crate::{
    http::{
        error::ApiError,
        request::{ApiRequest, blocking::run_reserved},
    },
    views::jobs::{
        page::{PAGE_ENTRIES_MAX, PageBudget},
        read,
        step_history::HistoryReader,
    },
};

/// The maximum number of `record` calls whose steps are read inline. A larger request uses a blocking thread.
const INLINE_CALLS_MAX: usize = 4;

/// What the result of a `record` call depends on.
pub struct RecordCall {
    /// The call's position in the request.
    position: usize,
    job: JobId,
    since: Option<String>,
    steps: BTreeSet<Arc<str>>,
}

pub fn find_calls(items: &[LeaseItem]) -> Vec<RecordCall> {
    let records = items.iter().enumerate().filter(|(_, item)| &*item.verb == "record");
    let describe = |(position, item): (usize, &LeaseItem)| RecordCall {
        position,
        job: item.job,
        since: item.since.clone(),
        steps: item.steps.iter().map(|step| step.name.clone()).collect(),
    };
    records.map(describe).collect()
}

/// Adds the changed steps to the results of the successful `record` calls, which were applied at `index`.
pub async fn complete(
    request: &ApiRequest,
    index: u64,
    mut records: Vec<RecordCall>,
    mut results: Vec<LeaseResult>,
) -> Result<Vec<LeaseResult>, ApiError> {
    records.retain(|record| results.get(record.position).is_some_and(|result| result.ok));
    if records.is_empty() {
        return Ok(results);
    }

    let view = request.command_view(Consistency::Local, index, request.context.deadline).await?;
    let history = HistoryReader::new(&request.http.node, &view);
    let is_small = records.len() <= INLINE_CALLS_MAX;
    let read = move || {
        add_steps(&view, history, &records, &mut results);
        Ok(results)
    };
    if is_small { read() } else { run_reserved(read).await }
}

/// All calls share the byte limit of one page. A worker reads the steps that do not fit from `/replay`.
fn add_steps(view: &StateView, history: HistoryReader, records: &[RecordCall], results: &mut [LeaseResult]) {
    let ids: Vec<JobId> = records.iter().map(|record| record.job).collect();
    let jobs = read::read_jobs(view, &ids, &[]);

    let mut budget = PageBudget::new(PAGE_ENTRIES_MAX);
    for (record, parts) in records.iter().zip(&jobs.value) {
        let Some(parts) = parts.as_ref().filter(|parts| parts.job.has_outcome_worker()) else { continue };
        budget.entries = PAGE_ENTRIES_MAX;
        let since = record.since.as_deref();
        let result = &mut results[record.position];
        result.steps = Some(history.read_for_record(&*jobs.rows, &parts.job, since, &record.steps, &mut budget));
        result.failures = Some(parts.job.current_op().runs().retries_used);

        // The poll for stop requests could arrive after the next step has started.
        if parts.job.stop_request() == Some(StopRequest::Recall) {
            result.stop.get_or_insert(StopCause::Recall);
        }
    }
}
