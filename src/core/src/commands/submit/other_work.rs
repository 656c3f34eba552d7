//! Keeps a unique key from joining different work (docs/reference/jobs.md, Unique keys). Applies since feature level 16.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use raftq_types::{
    command::BatchItem,
    ids::JobId,
    job::{Job, OnConflict, Origin, Spec},
    refusal::{Refusal, StateCause},
    spec::derived_key::{is_derived, may_be_call_key},
};

use super::conflict;
use crate::{
    commands::edit,
    context::ApplyContext,
    query::{key_owners::KeyOwner, resubmitted_list},
    rows::keys,
};

/// Beyond this many newer jobs of other kinds, a unique key no longer finds its job.
const KEY_HOLDERS_EXAMINED_MAX: usize = 16;
/// A client without a token sends no user, and may well be the same person as any other.
const ANONYMOUS: &str = "anonymous";

/// Rewrites each derived key that another tenant already uses, and each function call's key that another queue uses.
pub fn separate_keys<'a>(
    context: &ApplyContext,
    jobs: &'a [BatchItem],
    default_policy: OnConflict,
) -> Cow<'a, [BatchItem]> {
    let mut separated = Cow::Borrowed(jobs);
    if !context.state.rules().keys_separate_work {
        return separated;
    }

    let mut first_owners = BTreeMap::new();
    let mut first_calls = BTreeMap::new();
    for (position, job) in jobs.iter().enumerate() {
        let Ok(spec) = job else { continue };
        let Some(key) = spec.unique.as_ref().filter(|_| !matches!(spec.origin, Some(Origin::Rerun(_)))) else {
            continue;
        };
        let call_key = spec.call_key().filter(|_| context.state.rules().queues_separate_applications);
        if !(call_key.is_some() || is_derived(key) || may_be_call_key(key)) {
            continue;
        }

        // A later `once` asks whether a command has ever succeeded. A written digest, however, must keep its text
        // whenever it is free, or signals would not find the job.
        let minds_finished = is_derived(key) || spec.on_conflict.unwrap_or(default_policy) == OnConflict::SkipSucceeded;
        let owner = owner_of(context, spec);
        if let Some(call_key) = call_key {
            let (first, first_queue) = first_calls.entry(call_key).or_insert_with(|| (owner.clone(), &spec.queue));
            let is_taken = **first_queue != spec.queue || !owner.has_tenant_of(first, context.state);
            let own = owner.call_key((context.state, context.rows), (call_key, &spec.queue), minds_finished, is_taken);
            if own != *key {
                separated.to_mut()[position] = Ok(Arc::new(Spec { unique: Some(own), ..Spec::clone(spec) }));
            }
            continue;
        }

        match owner.separate_key(context.state, context.rows, key, minds_finished, first_owners.get(key)) {
            Some(own) => separated.to_mut()[position] = Ok(Arc::new(Spec { unique: Some(own), ..Spec::clone(spec) })),
            None => drop(first_owners.entry(key).or_insert(owner)),
        }
    }
    separated
}

/// Rejects a request if job `id` belongs to another tenant. A signal can lack a spec.
pub fn check_tenant(context: &ApplyContext, id: JobId, spec: Option<&Spec>) -> Result<(), Refusal> {
    let tenant = context.token_tenant().or(spec.and_then(|spec| spec.tenant.as_ref()));
    if !context.state.rules().keys_separate_work || tenant.is_none() {
        return Ok(());
    }

    let sender = KeyOwner { user: Some(user_of(context, spec)), tenant: tenant.cloned() };
    match context.spec(id) {
        Some(stored) if sender.excludes(&KeyOwner::of_stored(&stored), context.state) => {
            Err(StateCause::KeyOfOtherTenant { id }.into())
        }
        _ => Ok(()),
    }
}

/// Rejects a spec that `holder` would stand for, or be replaced by, although it is other work.
pub fn check_holder(context: &ApplyContext, holder: &Job, spec: &Spec, policy: OnConflict) -> Result<(), Refusal> {
    if !context.state.rules().keys_separate_work {
        return Ok(());
    }
    let id = holder.id;
    let Some(stored) = context.spec(id) else { return Ok(()) };

    let first = first_spec(context, holder, &stored);
    let matches = |is_same: fn(&Spec, &Spec) -> bool| {
        is_same(spec, &stored) || first.as_ref().is_none_or(|first| is_same(spec, first))
    };
    if !matches(Spec::has_kinds_of) {
        return Err(StateCause::KeyOfOtherKind { id }.into());
    }

    let user = user_of(context, Some(spec));
    let is_other_user = |other: &str| other != &*user && ![other, &*user].contains(&ANONYMOUS);
    if stored.submitted_by.as_deref().is_some_and(is_other_user) && !matches(Spec::has_public_work_of) {
        return Err(StateCause::KeyOfOtherUser { id }.into());
    }

    let is_changed = !matches(Spec::has_work_of);
    if is_changed && !owner_of(context, spec).has_tenant_of(&KeyOwner::of_stored(&stored), context.state) {
        return Err(StateCause::KeyOfOtherTenant { id }.into());
    }
    let is_accepted = |merged: Spec| {
        !context.state.rules().jobs_store_grants || edit::check_spec(context.view(), holder, &merged).is_ok()
    };
    let takes_spec = || {
        conflict::would_retry(context, holder, policy)
            && resubmitted_list::merged_spec(holder, &stored, spec).is_some_and(is_accepted)
    };
    // A list that is submitted again states no policy, and reports the failed job among its results.
    let expects_run = context.state.rules().submissions_keep_work && spec.on_conflict.is_some();
    let absorbs_request = holder.awaits_retry()
        && match policy {
            OnConflict::Keep | OnConflict::Replace => false,
            _ if expects_run && !conflict::would_retry(context, holder, policy) => true,
            OnConflict::RetryFailed if !context.can_change(id) => true,
            OnConflict::RetryFailed | OnConflict::SkipSucceeded | OnConflict::AddIfFailed => {
                is_changed && !takes_spec()
            }
        };
    if absorbs_request { Err(StateCause::KeyOfFailedJob { id }.into()) } else { Ok(()) }
}

/// Returns the newest live job with the spec's unique key, apart from the user's own jobs of other kinds. A renamed
/// function thus runs beside the jobs of its old name.
pub fn newest_of_kind<'a>(context: &'a ApplyContext, spec: &Spec, policy: OnConflict) -> Option<&'a Job> {
    let ids = context.state.indexes.jobs_with_unique_key(spec.unique.as_ref()?).rev();
    let mut jobs = ids.take(KEY_HOLDERS_EXAMINED_MAX).filter_map(|id| context.live_job(id));

    // These keys promise that their work is done once, whatever runs it.
    let is_once = policy == OnConflict::SkipSucceeded || !spec.policy.rerun_on_loss;
    if is_once || !context.state.rules().submissions_keep_work {
        return jobs.next();
    }

    let is_own_other_kind = |job: &Job| {
        let stored = context.spec(job.id).expect("a live job has a spec");
        !spec.has_kinds_of(&stored)
            && first_spec(context, job, &stored).is_some_and(|first| !spec.has_kinds_of(&first))
            && stored.submitted_by.as_deref() == Some(&*user_of(context, Some(spec)))
            && check_tenant(context, job.id, Some(spec)).is_ok()
            && conflict::check_entity(context, job, spec).is_ok()
            && job.workflow().is_none_or(|workflow| workflow.signals == 0)
    };
    jobs.find(|job| !is_own_other_kind(job))
}

/// A continuation can have any kind and payload, and is still the work that its first job began.
fn first_spec(context: &ApplyContext, job: &Job, stored: &Arc<Spec>) -> Option<Arc<Spec>> {
    if job.chain().is_some() { context.spec(job.first_of_chain()) } else { Some(stored.clone()) }
}

/// Like [`check_tenant`] and [`check_holder`], for a job that an earlier spec of the same submission will create.
pub fn check_duplicate(context: &ApplyContext, first: &Spec, spec: &Spec) -> Result<(), Refusal> {
    let is_other_work = || {
        let [ours, theirs] = [spec, first].map(|spec| owner_of(context, spec));
        !spec.has_kinds_of(first)
            || ours.excludes(&theirs, context.state)
            || !ours.has_tenant_of(&theirs, context.state) && !spec.has_work_of(first)
    };
    if context.state.rules().keys_separate_work && is_other_work() {
        return Err(StateCause::KeyOfOtherLine.into());
    }
    Ok(())
}

/// Call this after a submission has changed a job's spec. New work must not continue where the old work stopped.
pub fn drop_outdated_checkpoint(context: &mut ApplyContext, id: JobId, old: &Spec) {
    let job = context.live_job(id).filter(|job| context.state.rules().keys_separate_work && job.was_granted());
    if job.is_some_and(|job| context.spec(id).is_some_and(|new| !new.has_op_of(old, job.current()))) {
        context.state.changes.delete(keys::Checkpoint(id));
    }
}

fn owner_of(context: &ApplyContext, spec: &Spec) -> KeyOwner {
    let tenant = context.token_tenant().or(spec.tenant.as_ref()).cloned();
    KeyOwner { user: Some(user_of(context, Some(spec))), tenant }
}

fn user_of(context: &ApplyContext, spec: Option<&Spec>) -> Arc<str> {
    spec.and_then(|spec| spec.submitted_by.as_deref()).map_or_else(|| context.principal.clone(), Arc::from)
}
