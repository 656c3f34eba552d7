//! Finds the unfinished jobs and the schedules for which a token answers.

use std::{collections::BTreeMap, sync::Arc};

use raftq_api::DependentWork;
use raftq_core::{
    State,
    query::jobs::LiveJobFilter,
    rows::{RowReader, TypedRows, keys},
};
use raftq_types::{access::TokenId, ids::JobId, job::Spec};

use super::{jobs::read::stored_spec, stepwise::Stepwise};

/// Each job costs a read from disk, and the response must not outlast its request.
const JOBS_EXAMINED_MAX: usize = 100_000;
const JOBS_NAMED_MAX: usize = 10;

/// `identity` is the ID of the token's first secret. This reads rows, so call it on a blocking thread.
pub fn dependent_work(view: &impl Stepwise, identity: &TokenId) -> DependentWork {
    // For a job without a grant, each answer takes a pass over all tokens.
    let mut answers = BTreeMap::new();
    let mut depends = |state: &State, rows: &dyn RowReader, spec: &Spec| {
        let origin =
            (spec.grant.as_ref().map(|grant| grant.token.clone()), spec.token.clone(), spec.submitted_by.clone());
        *answers.entry(origin).or_insert_with(|| state.responsible_token(rows, spec).as_ref() == Some(identity))
    };

    let names: Vec<Arc<str>> = view.step(|state, _| state.schedules().all().keys().cloned().collect());
    let schedules = view.select(names, |state, rows, name| {
        let submitted_by = Some(state.schedules().all().get(&name)?.created_by.clone());
        let spec = Arc::unwrap_or_clone(rows.read(keys::ScheduleSpec(name.clone()))?);
        depends(state, rows, &Spec { submitted_by, ..spec }).then_some(name)
    });

    let mut work = DependentWork { schedules, ..DependentWork::default() };
    let mut last = JobId(0);
    let mut examined = 0;
    view.repeat(|state, rows| {
        last = *state.ids(LiveJobFilter { queue: None, status: None }, last, 1).first()?;
        examined += 1;
        work.is_partial = examined > JOBS_EXAMINED_MAX;
        if !work.is_partial && stored_spec(rows, last).is_some_and(|spec| depends(state, rows, &spec)) {
            work.job_count += 1;
            work.jobs.extend((work.jobs.len() < JOBS_NAMED_MAX).then_some(last));
        }
        (!work.is_partial).then_some(())
    });
    work
}
