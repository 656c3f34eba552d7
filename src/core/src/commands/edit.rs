//! The `edit` command, which replaces the spec of a job that is not leased, for example to correct its directory,
//! needs, queue or retries.

use std::sync::Arc;

use raftq_types::{
    access::TokenId,
    applied::{CommandResponse, JobBrief},
    command::JobEdit,
    ids::{Index, JobId},
    job::{Job, JobShape, OpSpec, OpStatus, Spec, Status},
    refusal::{Constraint, Refusal, StateCause},
    template::SubmittedAt,
};

use crate::{
    commands::failure_job,
    commands::submit::{cardinality, environment},
    context::{ApplyContext, attempt, authorized_job::AuthorizedJob, stream_files, unschedulable, view::RequestView},
    migrate::rows::user_tokens,
    rows::{GroupEntry, SubmittedSpec, keys, search::SearchTerm},
};

/// Whether an edit restates the job's needs, which resets the needs that were raised.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum NeedsIntent {
    /// The request sets the needs, even if their values stay the same.
    Restated,
    /// A comparison of the old and new specs decides.
    Inferred,
}

/// Edits a job. If the job has changed since its spec was read, the entire request is rejected. The API then rebuilds
/// the spec and proposes the edit again.
pub fn edit(context: &mut ApplyContext, id: JobId, edit: &JobEdit, needs_intent: NeedsIntent) -> CommandResponse {
    if let Ok(Some(spec)) = &edit.spec {
        cardinality::evict_unused_groups(context, &[Ok(Arc::clone(spec))]);
    }

    let start_time = |context: &ApplyContext| context.spec(id).map(|spec| spec.when);
    let before = start_time(context);
    match edit_one(context, id, edit, needs_intent) {
        Ok(_) if context.state.rules().start_time_edits && start_time(context) != before => {
            restart_delay(context, id);
            CommandResponse::Jobs(vec![Ok(context.brief(id, true))])
        }
        Err(changed @ Refusal::Changed { .. }) => CommandResponse::Refused(changed),
        result => CommandResponse::Jobs(vec![result]),
    }
}

/// Applies the start time and the start deadlines of a job's spec, measured from now.
pub fn restart_delay(context: &mut ApplyContext, id: JobId) {
    // An edit finishes a job whose dependency failed while a delay still protected the job, before feature level 7.
    if context.live_job(id).is_none() {
        return;
    }
    let spec = context.spec(id).expect("a live job has a spec");
    let not_before = context.not_before(spec.when);
    let submitted_at = context.submitted_at();
    context.change(AuthorizedJob::system(id), |job, writer| {
        job.wait.set_not_before(not_before);
        job.restart_deadlines(writer.clocks.wall);
    });
    context.put_spec(id, spec, submitted_at);
}

/// Checks that the job is still at the version that the client read.
pub fn check_version(context: &ApplyContext, id: JobId, version: Index) -> Result<(), Refusal> {
    let now = context.find_authorized(id)?.job().version;
    if now == version {
        return Ok(());
    }
    Err(StateCause::VersionMismatch { id, expected: version.0, version: now.0 }.into())
}

/// Returns the job and its new spec, or no spec if the edit changes nothing.
pub fn check<'a>(
    view: RequestView,
    id: JobId,
    edit: &'a JobEdit,
) -> Result<(AuthorizedJob, Option<&'a Arc<Spec>>), Refusal> {
    let found = view.find_authorized(id)?;
    let target = found.authorized();
    if edit.read_at.is_some_and(|version| version != found.job().version) {
        return Err(Refusal::Changed { id });
    }

    let spec = edit.spec.as_ref().map_err(Refusal::clone)?.as_ref();
    if found.job().status() == Status::Canceling {
        return Err(Refusal::Canceling);
    }

    let job = found.require_waiting()?;
    spec.map_or(Ok(()), |spec| check_spec(view, job, spec))?;
    Ok((target, spec))
}

pub fn edit_one(
    context: &mut ApplyContext,
    id: JobId,
    edit: &JobEdit,
    needs_intent: NeedsIntent,
) -> Result<JobBrief, Refusal> {
    let (target, Some(spec)) = check(context.view(), id, edit)? else { return Ok(context.brief(id, false)) };

    let SubmittedSpec { spec: old, submitted_at } = context.read(keys::Spec(id)).expect("a live job has a spec");
    replace(context, target, (&old, submitted_at), spec, needs_intent);
    Ok(context.brief(id, true))
}

/// Checks that a waiting job can take this spec.
pub fn check_spec(view: RequestView, job: &Job, spec: &Spec) -> Result<(), Refusal> {
    let old = view.spec(job.id).expect("a live job has a spec");
    view.authorize_new_job(&spec.queue, spec.unique.as_deref())?;
    if spec.failure_job != old.failure_job {
        failure_job::check(view, spec)?;
    }
    if !runs_same_work(&old, spec) && !brings_grant(&old, spec) {
        view.check_author(&old, old.submitted_by.as_deref())?;
    }
    check_changes(view, job, &old, spec)
}

/// A submission that replaces a job of its own user brings its grant, and so gains nothing from the old one.
fn brings_grant(old: &Spec, new: &Spec) -> bool {
    new.grant.is_some() && new.grant != old.grant
}

/// Returns whether both specs run the same work: the same kinds, payloads, environment, failure command and job.
pub(super) fn runs_same_work(old: &Spec, new: &Spec) -> bool {
    let same = |(old, new): (&OpSpec, &OpSpec)| (&old.kind, &old.payload) == (&new.kind, &new.payload);
    let same_on_failure =
        old.policy.on_failure.command() == new.policy.on_failure.command() && old.failure_job == new.failure_job;
    old.ops.iter().zip(&new.ops).all(same) && old.environment == new.environment && same_on_failure
}

fn check_changes(view: RequestView, job: &Job, old: &Spec, new: &Spec) -> Result<(), Refusal> {
    new.check_under(view.state.rules())?;
    environment::check(view.state, new)?;
    if !attempt::spec_fits_size_limit(job, new.bytes()) {
        return Err(attempt::too_large());
    }

    check_ops(job, old, new)?;
    check_unique_key(view, job, old, new)?;
    cardinality::check_cardinality(view.state, new)
}

/// Rejects changes to the number of ops, to an op that is no longer queued, and to dependencies.
fn check_ops(job: &Job, old: &Spec, new: &Spec) -> Result<(), Refusal> {
    if new.ops.len() != old.ops.len() {
        return Err(Constraint::OpCountChanged.at("ops"));
    }

    for (op_index, (op, (old, new))) in job.ops.iter().zip(old.ops.iter().zip(&new.ops)).enumerate() {
        if op.status != OpStatus::Queued && old != new {
            return Err(Constraint::FinishedOpChanged.at(format!("ops[{op_index}]")));
        }
        if old.depends != new.depends {
            return Err(Constraint::DependenciesChanged.at(format!("ops[{op_index}].depends")));
        }
    }
    Ok(())
}

/// Rejects a new unique key that another job holds.
fn check_unique_key(view: RequestView, job: &Job, old: &Spec, new: &Spec) -> Result<(), Refusal> {
    let new_key = new.unique.as_ref().filter(|_| new.unique != old.unique);
    match new_key.and_then(|unique| view.key_holder(unique)).filter(|holder| *holder != job.id) {
        Some(holder) if !view.can_disclose(holder) => Err(StateCause::UniqueKeyTaken.into()),
        Some(holder) => Err(StateCause::NewKeyTaken { id: holder }.into()),
        None => Ok(()),
    }
}

fn replace(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    (old, submitted_at): (&Spec, SubmittedAt),
    new: &Arc<Spec>,
    needs_intent: NeedsIntent,
) {
    let id = target.id();
    update_name_and_groups(context, id, old, new);

    let spec = spec_to_store(context, old, new);
    let changes = &mut context.state.changes;
    spec.environment.inspect(|digest| context.state.environments.add_use(changes, *digest));
    old.environment.inspect(|digest| context.state.environments.remove_use(changes, *digest));
    cardinality::create_groups(context, &spec);

    // The drafts are the job as each spec would have created it.
    let old_draft = submitted_at.build_job(id, old);
    let draft = submitted_at.build_job(id, &spec);
    stream_files::reindex(context, id, old, &spec);
    context.put_spec(id, spec, submitted_at);

    let resets_floors =
        restates_needs(context, old, new, needs_intent) && context.state.rules().raised_needs_have_ceiling;
    let clears_exclusions = context.state.rules().edit_clears_exclusions;
    context.reshape(target, |job, writer| {
        let draft_ops = old_draft.ops.into_iter().zip(draft.ops);
        for (op, (old, new)) in job.ops.iter_mut().zip(draft_ops).filter(|(op, _)| op.status == OpStatus::Queued) {
            op.kind = new.kind;
            // Preserve a priority that the `priority` command set, unless the edit changes the priority.
            if new.priority != old.priority {
                op.priority = new.priority;
            }
        }

        let floors = (job.shape.ram_floor_mb, job.shape.time_floor_s);
        let (ram_floor_mb, time_floor_s) = if resets_floors { (0, 0) } else { floors };
        let failed_on = job.shape.failed_on.clone();
        job.shape = Arc::new(JobShape { ram_floor_mb, time_floor_s, failed_on, ..Arc::unwrap_or_clone(draft.shape) });

        job.policy = draft.policy;
        if new.policy.start_deadlines_ms != old.policy.start_deadlines_ms {
            job.restart_deadlines(writer.clocks.wall);
        }

        attempt::set_spec_bytes(job, writer, draft.spec_bytes as usize);
        let unique = draft.extras.and_then(|extras| extras.unique);
        if unique != job.extras().unique {
            job.extras_mut().unique = unique;
        }

        // The start failures may have been caused by a mistake in the old spec, so all workers are eligible again.
        if clears_exclusions && !job.excluded_workers().is_empty() {
            job.wait.clear_exclusions();
            let op_index = job.current();
            job.ops[op_index].runs.iter_mut().for_each(|runs| runs.start_failures = 0);
        }
    });

    if context.live_job(id).is_some_and(Job::is_unschedulable) {
        unschedulable::request_recheck(context);
    }
}

/// Updates the rows and indexes that find a job by its name, groups and batches.
fn update_name_and_groups(context: &mut ApplyContext, id: JobId, old: &Spec, new: &Spec) {
    for group in old.groups.difference(&new.groups) {
        context.state.changes.delete(keys::Group(group.clone(), id));
    }
    for group in new.groups.difference(&old.groups) {
        context.state.changes.put(keys::Group(group.clone(), id), GroupEntry::Listed);
    }

    if old.name != new.name {
        context.unindex_name(id, old.name.as_deref());
        context.index_name(id, new.name.as_deref());
        context.report_name(id, new.name.as_deref());
    }

    let [old_labels, new_labels] = [old, new].map(SearchTerm::labels);
    if old_labels != new_labels {
        context.unindex_labels(id, old_labels);
        context.index_labels(id, new_labels);
    }

    context.restart_idle_groups(new.groups.difference(&old.groups));
    context.batches().edit_job(id, old, new);
    context.leave_groups(id);
    context.join_groups(id, &new.groups);
}

/// Returns the new spec, completed with the fields that an edit does not supply.
fn spec_to_store(context: &ApplyContext, old: &Spec, new: &Arc<Spec>) -> Arc<Spec> {
    let mut spec = new.clone();
    if new.tenant.is_some() && new.tenant != old.tenant {
        context.apply_token_tenant(&mut spec);
    }

    let stored = Arc::make_mut(&mut spec);
    stored.submitted_by = old.submitted_by.clone();
    stored.parent = old.parent;
    stored.schedule.clone_from(&old.schedule);
    stored.tenant = stored.tenant.take().or_else(|| old.tenant.clone());
    if !brings_grant(old, new) {
        keep_grant(context, stored, old, old.submitted_by.as_deref());
    }

    // These apply only to a submission.
    stored.on_conflict = None;
    stored.unique_until_start = false;
    stored.origin = None;
    spec
}

/// Gives an edited job or schedule of `user` the grant of its old spec.
pub(super) fn keep_grant(context: &ApplyContext, new: &mut Spec, old: &Spec, user: Option<&str>) {
    // The editor's token can only add a `run_as` user. At feature level 16, it replaced a token of the same user.
    let forced_user = new.forced_user.take();
    let is_of_user = |token: &TokenId| user_tokens::can_act_as(&context.state.access.tokens, token, user);
    let token = new.token.take().filter(|token| !context.state.rules().jobs_store_grants && is_of_user(token));

    new.copy_grant(old);
    new.forced_user = forced_user.or(new.forced_user.take());
    new.token = token.or(new.token.take());
}

fn restates_needs(context: &ApplyContext, old: &Spec, new: &Spec, needs_intent: NeedsIntent) -> bool {
    let changes_needs = old.needs != new.needs || old.policy.needs_override != new.policy.needs_override;
    // An edit that changes nothing is treated as restating the needs.
    changes_needs
        || old.ops != new.ops
        || needs_intent == NeedsIntent::Restated
        || (old == new && context.state.rules().repeated_needs_reset_floors)
}
