//! Handles existing jobs that already have the unique keys of a submission.
//!
//! 1. [`expand_keys`] completes the keys that were derived from a command.
//! 2. [`report_differences`] reports, after the submission, how the existing jobs differ from the submitted specs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_api::{
    Inherited, JobParts, Submission, SubmitResult, differences, does_the_same, hide_values, inherited, is_first_part,
    legacy_inherited, whole_key,
};
use raftq_core::{
    State,
    query::once,
    rows::{Row, RowChanges, RowKey, RowReader},
};
use raftq_raft::{Consistency, StateView};
use raftq_types::{
    applied::SubmitOutcome,
    ids::JobId,
    job::{Job, JobRef, OnConflict, Spec},
};

use crate::{
    http::{
        error::ApiError,
        request::{ApiRequest, run_blocking},
    },
    views::jobs::{
        read,
        stale_inputs::{SubmittedLines, can_be_stale},
    },
};

/// The full key of one job in the batch.
struct FullKey {
    at: usize,
    whole: Arc<str>,
    inherited: Option<Inherited>,
    /// The keys that earlier releases gave the same work.
    legacy: Vec<Arc<str>>,
}

/// Expands partial keys into full keys. If an equivalent existing job has a key from an earlier release, the new spec
/// gets that key so that the existing job is found.
pub async fn expand_keys(call: &ApiRequest, submission: Submission) -> Result<Submission, ApiError> {
    let has_first_part = |spec: &Arc<Spec>| spec.unique.as_deref().is_some_and(is_first_part);
    if !submission.jobs.iter().flatten().any(has_first_part) {
        return Ok(submission);
    }

    let (submission, keys) = run_blocking(move || {
        let keys = full_keys(&submission);
        Ok((submission, keys))
    })
    .await?;
    if keys.is_empty() {
        return Ok(submission);
    }

    call.leader_only().await?;
    let view = call.view().await?;
    run_blocking(move || Ok(with_keys(&view, submission, keys))).await
}

fn full_keys(submission: &Submission) -> Vec<FullKey> {
    // Most jobs of a batch share their environment.
    let environments: BTreeMap<u128, _> = submission
        .environments
        .iter()
        .map(|(digest, json)| (*digest, (inherited(json), legacy_inherited(json))))
        .collect();

    let mut keys = Vec::new();
    for (at, job) in submission.jobs.iter().enumerate() {
        let Ok(spec) = job else { continue };
        let Some(first_part) = spec.unique.clone().filter(|key| is_first_part(key)) else { continue };
        let (inherited, old_digest) =
            spec.environment.and_then(|digest| environments.get(&digest).copied()).unwrap_or_default();

        let whole = whole_key(spec, inherited).map_or_else(|| first_part.clone(), Into::into);
        let mut legacy = vec![first_part];
        legacy.extend(old_digest.and_then(|digest| whole_key(spec, Some(digest))).map(Arc::from));
        legacy.retain(|key| *key != whole);
        if !legacy.is_empty() {
            keys.push(FullKey { at, whole, inherited, legacy });
        }
    }
    keys
}

fn with_keys(view: &StateView, mut submission: Submission, keys: Vec<FullKey>) -> Submission {
    let live = read::query_and_pin(view, |state| {
        let candidates = keys.iter().flat_map(|key| key.legacy.iter().chain([&key.whole]));
        candidates.filter_map(|key| Some((key.clone(), state.job_with_unique_key(key)?))).collect::<BTreeMap<_, _>>()
    });
    let rows = &*live.rows;

    for FullKey { at, whole, inherited, legacy } in keys {
        let Ok(spec) = &mut submission.jobs[at] else { continue };
        let skips_succeeded = submission.once || spec.on_conflict == Some(OnConflict::SkipSucceeded);
        let holder = |key: &Arc<str>| match live.value.get(key) {
            None if skips_succeeded => once::find_succeeded(&RowChanges::default(), rows, key),
            id => id.copied(),
        };

        let reusable = legacy.into_iter().find(|key| {
            let old = holder(key).and_then(|id| stored_spec(rows, id));
            old.is_some_and(|old| does_the_same((&**spec, inherited), (&*old, read::inherited_digest(rows, &old))))
        });

        // If the work has also run under its current key, that job is the newer one.
        Arc::make_mut(spec).unique = Some(reusable.filter(|_| holder(&whole).is_none()).unwrap_or(whole));
    }
    submission
}

fn stored_spec(rows: &dyn RowReader, id: JobId) -> Option<Arc<Spec>> {
    rows.get(&RowKey::Spec(id)).and_then(Row::into_spec).map(|(spec, _)| spec)
}

fn is_live(rows: &dyn RowReader, id: JobId) -> bool {
    read::read_finished_job(rows, id).is_none() && stored_spec(rows, id).is_some()
}

/// Returns whether job `id` lacks a requested dependency, or still waits for a job that was not requested.
fn dependencies_differ(
    rows: &dyn RowReader,
    id: JobId,
    requested: &BTreeSet<JobId>,
    awaited: &BTreeSet<JobId>,
) -> bool {
    // A script can specify the job as its own dependency, because that was the last job the script submitted.
    let misses_dependency = requested.difference(awaited).any(|on| *on != id);
    let waits_for_others = !requested.contains(&id) && awaited.difference(requested).any(|on| is_live(rows, *on));
    misses_dependency || waits_for_others
}

fn awaited_groups(spec: &Spec) -> BTreeSet<&str> {
    spec.awaited().filter_map(|on| if let JobRef::Group(group) = on { Some(&**group) } else { None }).collect()
}

/// The specs whose jobs may exist already.
pub fn with_unique_keys(submission: &Submission) -> Vec<Option<Arc<Spec>>> {
    let unique = |spec: &Arc<Spec>| spec.unique.is_some();
    if !submission.jobs.iter().flatten().any(unique) {
        return Vec::new();
    }
    submission.jobs.iter().map(|spec| spec.as_ref().ok().filter(|spec| unique(spec)).cloned()).collect()
}

/// Names the jobs that were kept although their inputs have changed. Read errors are ignored, because the jobs have
/// already been submitted.
pub async fn warn_of_stale_inputs(
    call: &ApiRequest,
    index: u64,
    specs: &[Option<Arc<Spec>>],
    results: &[SubmitResult],
) -> Option<String> {
    let mut reused = Vec::new();
    for (position, (spec, result)) in specs.iter().zip(results).enumerate() {
        if result.existed == Some(true) && spec.as_deref().is_some_and(can_be_stale) {
            reused.push(position);
        }
    }
    if reused.is_empty() {
        return None;
    }

    let lines = SubmittedLines { specs: specs.to_vec(), ids: results.iter().map(|result| result.id).collect() };
    let view = call.command_view(Consistency::Local, index, call.context.deadline).await.ok()?;
    let scope = call.read_scope();
    run_blocking(move || Ok(lines.warning(&view, scope.as_ref(), &reused))).await.ok()?
}

/// Returns the failed jobs that have absorbed a spec. This includes jobs that the token cannot read, because the caller
/// would otherwise believe that its work is going to run. Read errors are ignored, because the submission is committed.
pub async fn failed_holders(
    call: &ApiRequest,
    index: u64,
    specs: &[Option<Arc<Spec>>],
    results: &[SubmitResult],
) -> Vec<JobId> {
    let mut holders = BTreeSet::new();
    for (spec, result) in specs.iter().zip(results) {
        let expects_run = spec.as_ref().is_some_and(|spec| spec.on_conflict != Some(OnConflict::Keep));
        if expects_run && result.outcome == Some(SubmitOutcome::Existing) {
            holders.extend(result.id);
        }
    }
    if holders.is_empty() {
        return Vec::new();
    }

    let Ok(view) = call.command_view(Consistency::Local, index, call.context.deadline).await else { return Vec::new() };
    view.with_state(|reading| {
        holders.into_iter().filter(|id| reading.state().job(*id).is_some_and(Job::awaits_retry)).collect()
    })
}

/// Reports the fields in which each existing live job differs from the submitted spec. Only fields visible to the token
/// are compared, because repeated guesses would otherwise reveal hidden values. Read errors are ignored, because the
/// jobs have already been submitted.
pub async fn report_differences(
    call: &ApiRequest,
    index: u64,
    specs: Vec<Option<Arc<Spec>>>,
    results: &mut [SubmitResult],
) {
    let ids: Vec<Option<JobId>> = results.iter().map(|result| result.id).collect();
    let existing = specs.iter().cloned().zip(&*results).enumerate();
    let existing = existing.filter(|(_, (_, result))| result.existed == Some(true));
    let existing: Vec<_> = existing.filter_map(|(at, (spec, result))| Some((at, spec?, result.id?))).collect();
    if existing.is_empty() {
        return;
    }

    let Ok(view) = call.command_view(Consistency::Local, index, call.context.deadline).await else { return };
    let lines = SubmittedLines { specs, ids };
    let scope = call.read_scope();
    let redaction = call.redaction();

    let compared = run_blocking(move || {
        let read_live_jobs =
            |state: &State| existing.iter().map(|(.., id)| read::read_live_job(state, *id, &[])).collect::<Vec<_>>();
        let snapshot = read::query_and_pin(&view, read_live_jobs);
        let rows = &*snapshot.rows;
        let names = lines.names();
        let id_of = |at: usize, on: &JobRef| lines.job_of(at, on, &names);

        let compared = existing.into_iter().zip(snapshot.value).filter_map(|((at, mut new, id), parts)| {
            // A short job can finish between the submission and this read.
            let has_just_finished = |parts: &JobParts| parts.job.version.0 >= index;
            let mut parts = parts.or_else(|| read::read_finished_job(rows, id).filter(has_just_finished))?;
            let mut old = stored_spec(rows, id)?;
            if scope.as_ref().is_some_and(|scope| !scope.is_visible(rows, &mut parts)) {
                return None;
            }

            if redaction.applies_to(old.submitted_by.as_deref()) {
                [&mut new, &mut old].into_iter().for_each(hide_values);
            }

            let mut differs = differences(&new, &old);
            let [requested, awaited] =
                [&new, &old].map(|spec| spec.awaited().filter_map(|on| id_of(at, on)).collect::<BTreeSet<_>>());
            let differs_in_jobs = dependencies_differ(rows, id, &requested, &awaited);
            let differs_in_groups = awaited_groups(&new) != awaited_groups(&old);
            if differs_in_jobs || differs_in_groups {
                differs.push("depends".into());
            }
            Some((at, differs))
        });
        Ok(compared.collect::<Vec<_>>())
    });

    for (at, differs) in compared.await.unwrap_or_default() {
        results[at].differs = differs;
    }
}
