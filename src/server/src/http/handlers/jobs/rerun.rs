//! POST /v1/jobs/{id}/rerun and POST /v1/jobs/rerun: submit copies of jobs, regardless of the originals' outcomes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_api::{ErrorBody, Patch, RerunJobsRequest, RerunJobsResponse, RerunResult, SubmitResult};
use raftq_core::{
    DryRun, State,
    query::revisions,
    rows::{Row, RowKey, RowReader, batches::read_memberships},
};
use raftq_raft::{SMALL_BYTES_MAX, StateView};
use raftq_types::{
    access::{Role, denial::Denial},
    applied::{CommandResponse, Submitted},
    codec,
    command::{BatchItem, Command},
    error_code::ErrorCode,
    ids::JobId,
    job::{Depends, Job, JobRef, OpSpec, Origin, Spec, StartTime, Status},
    limits::JOBS_PER_REQUEST_MAX,
    refusal::Refusal,
};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{
    read::find,
    rerun_dependencies::{RerunSet, batch_name, retained_dependency},
};
use crate::{
    http::{
        auth::{audit, run_as},
        error::ApiError,
        request::{
            ApiRequest,
            body::WithBody,
            params::JobPath,
            response::{JsonResponse, JsonResult},
            run_blocking,
        },
    },
    views::{
        jobs::{downstream_members::has_blocked_dependent, read, select::first_job},
        stepwise::Stepwise,
    },
};

/// A rerun is one log entry, of which every node briefly holds about six copies.
const RERUN_BYTES_MAX: usize = 32 << 20;

/// [`raftq_api::RerunRequest`] with a patch, which stays text so that the user's numbers keep their precision.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RerunBody {
    depends: Vec<raftq_api::Depends>,
    set: Option<Box<RawValue>>,
}

/// The ID of a copy, which a dry run lacks.
type CopyResult = Result<Option<JobId>, Refusal>;

/// The jobs to copy for a list of requested IDs.
#[derive(Default)]
struct Originals {
    ids: Vec<JobId>,
    /// For each requested ID, the position of its original in `ids`.
    positions: Vec<usize>,
}

/// Reruns one job, optionally with changes. The request's `depends` replace the copy's dependencies.
pub async fn rerun(JobPath(id): JobPath, call: ApiRequest) -> JsonResult<SubmitResult> {
    let request: RerunBody = call.decode_or_empty().await?;
    call.leader_only().await?;
    let view = call.view().await?;
    let (call, copy) = run_blocking(move || {
        let copy = build_copy(&call, &view, id, request).map_err(|refusal| api_error(&call, refusal))?;
        Ok((call, copy))
    })
    .await?;
    let committed = call.propose(Command::Submit { jobs: vec![Ok(Arc::new(copy))], atomic: false }).await?;
    let CommandResponse::Submitted(mut submitted) = committed.answer else { return Err(ApiError::unexpected_result()) };
    let copy = submitted.pop().ok_or_else(ApiError::unexpected_result)?.and_then(require_new)?;
    Ok(JsonResponse::json(&SubmitResult::from(Ok(copy))).at_index(committed.index))
}

/// Reruns several jobs in one log entry, so that a crash cannot leave a pipeline half resubmitted.
pub async fn rerun_jobs(WithBody(call, request): WithBody<RerunJobsRequest>) -> JsonResult<RerunJobsResponse> {
    check_job_count(request.ids.len())?;
    call.leader_only().await?;

    let view = call.view().await?;
    let requested = request.ids.clone();
    let (mut call, originals, bytes) = run_blocking(move || {
        let originals = Originals::find(&call, &view, &requested);
        // The jobs know their sizes, so no more is loaded than can be submitted.
        let jobs = originals.ids.iter().filter_map(|id| find(&call, &view, *id, &[]).ok());
        let bytes: usize = jobs.map(|found| found.value.job.spec_bytes as usize).sum();
        Ok((call, originals, bytes))
    })
    .await?;
    check_size(bytes)?;

    if bytes > SMALL_BYTES_MAX {
        call.reserve_for_proposal(bytes).await?;
    }
    let view = call.view().await?;
    let (call, originals, (positions, jobs)) = run_blocking(move || {
        let copies = build_copies(&call, &view, &originals.ids);
        check_size(codec::encoded_len(&copies.1))?;
        Ok((call, originals, copies))
    })
    .await?;

    let command = Command::Submit { jobs, atomic: false };
    let (index, copies) =
        if request.dry_run == Some(true) { predict(&call, command).await? } else { submit(&call, command).await? };
    let copies: BTreeMap<usize, CopyResult> = positions.into_iter().zip(copies).collect();

    let results = request.ids.iter().zip(originals.positions).map(|(&of, position)| match copies[&position].clone() {
        Ok(id) => RerunResult { of, ok: true, id, error: None },
        Err(refusal) => RerunResult { of, ok: false, id: None, error: Some(error_body(&call, refusal)) },
    });
    Ok(JsonResponse::json(&RerunJobsResponse { results: results.collect() }).at_index(index))
}

/// A rerun in several entries could be interrupted, and would not see the dependencies between its parts.
fn check_job_count(count: usize) -> Result<(), ApiError> {
    if count == 0 {
        return Err(ApiError::invalid("ids", "expected at least one job ID"));
    }
    if count > JOBS_PER_REQUEST_MAX {
        let message = format!(
            "cannot rerun {count} jobs at once: the limit is {JOBS_PER_REQUEST_MAX}; rerun them in smaller selections, \
             each with its dependents"
        );
        return Err(ApiError::new(ErrorCode::TooLarge, message));
    }
    Ok(())
}

fn check_size(bytes: usize) -> Result<(), ApiError> {
    if bytes <= RERUN_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "cannot rerun {} MiB of jobs at once: the limit is {} MiB; rerun them in smaller selections, each with its \
         dependents",
        bytes.div_ceil(1 << 20),
        RERUN_BYTES_MAX >> 20
    );
    Err(ApiError::new(ErrorCode::TooLarge, message))
}

impl Originals {
    /// Different jobs of one chain share a copy, but a job that is listed twice runs twice. A member's copy submits its
    /// children again, so they share that copy too.
    fn find(call: &ApiRequest, view: &StateView, requested: &[JobId]) -> Self {
        let firsts: Vec<JobId> = requested.iter().map(|id| first_of_chain(call, view, *id)).collect();
        let mut sources: BTreeMap<JobId, JobId> = firsts.iter().map(|id| (*id, *id)).collect();

        // A parent has a lower ID, so its own source is known by now.
        for id in firsts.iter().copied().collect::<BTreeSet<_>>() {
            let source = parent_in_batch(call, view, id).and_then(|parent| sources.get(&parent).copied());
            sources.extend(source.map(|source| (id, source)));
        }

        let mut originals = Self::default();
        let mut first_requests: BTreeMap<JobId, (JobId, usize)> = BTreeMap::new();
        for (&id, first) in requested.iter().zip(&firsts) {
            let original = sources[first];
            let next_position = originals.ids.len();
            let (first_id, shared_position) = *first_requests.entry(original).or_insert((id, next_position));

            if first_id == id {
                originals.ids.push(original);
            }
            originals.positions.push(if first_id == id { next_position } else { shared_position });
        }
        originals
    }
}

/// Returns the job from which a child has inherited its place in a batch.
fn parent_in_batch(call: &ApiRequest, view: &StateView, id: JobId) -> Option<JobId> {
    let found = find(call, view, id, &[]).ok()?;
    let places = read_memberships(&*found.rows, id);
    if !places.iter().any(|place| place.is_counted() && place.inherited_rank.is_some()) {
        return None;
    }
    read::stored_spec(&*found.rows, id)?.parent.map(|parent| first_job(view, parent))
}

async fn submit(call: &ApiRequest, command: Command) -> Result<(u64, Vec<CopyResult>), ApiError> {
    let committed = call.propose(command).await?;
    let CommandResponse::Submitted(results) = committed.answer else { return Err(ApiError::unexpected_result()) };

    let copies = results.into_iter().map(|result| result.and_then(require_new).map(|copy| Some(copy.id)));
    Ok((committed.index, copies.collect()))
}

async fn predict(call: &ApiRequest, command: Command) -> Result<(u64, Vec<CopyResult>), ApiError> {
    let request = call.proposal(None, command);
    let view = call.view().await?;

    let reader = call.run_reader(view, move |view| {
        let results = view.step(|state, rows| DryRun::check_submission(state, rows, &request))?;
        Ok((view.min_index(), results.into_iter().map(|result| result.map(|()| None)).collect()))
    });
    reader.await
}

fn build_copy(call: &ApiRequest, view: &StateView, id: JobId, request: RerunBody) -> Result<Spec, Refusal> {
    // A patch was written for the job's own spec.
    let id = if request.set.is_some() { id } else { first_of_chain(call, view, id) };
    let original = with_current_inputs(call, view, read_original(call, view, id)?, &BTreeSet::new());
    check_copy_can_start(view, id, &original, &BTreeSet::new())?;

    let retain = |depends: &Depends| retain_input(call, view, id, &original, depends);
    let mut copy = copy_spec(call, id, &original, |op| RerunSet::default().translate(id, op, retain));
    if let Some(set) = &request.set {
        let inherited = read::inherited_digest(&*read::query_and_pin(view, |_| ()).rows, &copy);
        copy = Spec { origin: copy.origin, ..Patch::read_set(set)?.only_for_spec("set")?.over(&copy, inherited)? };
        if let Some(user) = call.principal.run_as() {
            let mut forced = Arc::new(copy);
            run_as::force_user(&mut forced, user);
            copy = Arc::unwrap_or_clone(forced);
        }
    }
    if let Some(first) = copy.ops.first_mut().filter(|_| !request.depends.is_empty()) {
        first.depends = request.depends.into_iter().map(Into::into).collect();
    }
    Ok(copy)
}

/// Builds one batch item per ID, in dependency order, and returns the position in `ids` of each item.
fn build_copies(call: &ApiRequest, view: &StateView, ids: &[JobId]) -> (Vec<usize>, Vec<BatchItem>) {
    let mut set = RerunSet::default();
    let mut originals = BTreeMap::new();
    let selected: BTreeSet<JobId> = ids.iter().copied().collect();
    for id in selected.iter().copied() {
        let original = read_original(call, view, id).map(|spec| with_current_inputs(call, view, spec, &selected));
        original.iter().for_each(|spec| set.insert(id, spec));

        // A job that fails these checks stays in the set, so that its dependents are rejected instead of losing an input.
        let original = original.and_then(|spec| check_copy_can_start(view, id, &spec, &selected).map(|()| spec));
        originals.insert(id, original.and_then(|spec| check_key_is_free(call, view, id, &spec).map(|()| spec)));
    }

    let positions = set.order(ids);
    let mut jobs = Vec::new();
    let mut named = BTreeSet::new();
    for id in positions.iter().map(|at| ids[*at]) {
        if let Some(rejected) = set.dependencies(id).find(|target| originals[target].is_err()) {
            let message = format!("cannot rerun job {id}: it waits for job {rejected}, which was not run again");
            originals.insert(id, Err(Refusal::Conflict { message: message.into() }));
        }

        let batch_name = named.insert(id).then(|| batch_name(id));
        let copy = |original: Arc<Spec>| {
            let retain = |depends: &Depends| retain_input(call, view, id, &original, depends);
            Arc::new(Spec { batch_name, ..copy_spec(call, id, &original, |op| set.translate(id, op, retain)) })
        };
        jobs.push(originals[&id].clone().map(copy));
    }
    (positions, jobs)
}

/// Like [`first_job`], but the rejection of a hidden job names only the requested ID.
fn first_of_chain(call: &ApiRequest, view: &StateView, id: JobId) -> JobId {
    let first = first_job(view, id);
    if first == id || find(call, view, id, &[]).is_ok() { first } else { id }
}

fn read_original(call: &ApiRequest, view: &StateView, id: JobId) -> Result<Arc<Spec>, Refusal> {
    let row = find(call, view, id, &[]).ok().and_then(|result| result.rows.get(&RowKey::Spec(id)));
    let (spec, _) = row.and_then(Row::into_spec).ok_or(Refusal::NotFound { id })?;
    check_submitter(call, id, &spec)?;
    Ok(spec)
}

/// Replaces each input that is not among the `selected` jobs with the job that has taken its place.
fn with_current_inputs(
    call: &ApiRequest,
    view: &StateView,
    mut spec: Arc<Spec>,
    selected: &BTreeSet<JobId>,
) -> Arc<Spec> {
    for depends in Arc::make_mut(&mut spec).ops.iter_mut().flat_map(|op| &mut op.depends) {
        // A successor is always a newer job, so the chain ends.
        while let JobRef::Id(id) = depends.on
            && !selected.contains(&id)
            && let Ok(input) = find(call, view, id, &[])
            && let Some(successor) = input.value.job.next_in_place().filter(|successor| *successor > id)
        {
            depends.on = JobRef::Id(successor);
        }

        if let JobRef::Id(id) = depends.on
            && let Some(first) = selected.get(&first_of_chain(call, view, id))
        {
            depends.on = JobRef::Id(*first);
        }
    }
    spec
}

/// Returns what remains of a dependency of job `id` that refers to no other job of the rerun.
fn retain_input(call: &ApiRequest, view: &StateView, id: JobId, original: &Spec, depends: &Depends) -> Option<Depends> {
    let JobRef::Id(input) = depends.on else {
        return retained_dependency(view, id, original, depends);
    };
    if !depends.accept.allows(Status::Success) {
        return None;
    }

    // The core keeps a deleted input as missing, and rejects a hidden one.
    let Ok(found) = find(call, view, input, &[]) else {
        return Some(depends.clone());
    };

    let status = found.value.job.status();
    // A replacement is newer than the job. It counts even if it has failed, or the copy would run without its input.
    (status == Status::Success || input > id).then(|| depends.clone())
}

/// Checks that the requester is the submitter or an operator, as for any other change to a job.
fn check_submitter(call: &ApiRequest, id: JobId, spec: &Spec) -> Result<(), Refusal> {
    let is_own = spec.submitted_by.as_deref() == Some(&*call.context.principal);
    let Some(known) =
        call.principal.verified_token().filter(|known| !is_own && !known.token.roles.allows(Role::Operate))
    else {
        return Ok(());
    };

    if known.is_required {
        let refusal = Refusal::Denied(Denial::OtherSubmitter { id });
        audit::log_denial(&call.http, &call.context, call.caller.address(), &refusal.clone().into());
        return Err(refusal);
    }

    // If the token cannot see the job, the denial was already recorded when the job was read.
    if known.token.roles.allows(Role::Read) && known.token.reaches(&spec.queue) {
        call.http.observe(&call.context, &call.principal, "submitter");
    }
    Ok(())
}

/// The copy of a callback waits for all members of its batch, including those that wait for the callback or for one of
/// its dependents. Such a member cannot move to a copy without creating a cycle, so it could wait forever.
fn check_copy_can_start(view: &StateView, id: JobId, spec: &Spec, selected: &BTreeSet<JobId>) -> Result<(), Refusal> {
    if !spec.names_a_group() {
        return Ok(());
    }

    let remedy = match view.with_state(|reading| reading.state().job(id).map(Job::awaits_retry)) {
        Some(true) if view.query(|reading| reading.state().blocks_own_batch(&**reading.rows(), id)) => {
            "retry it instead"
        }
        None if has_blocked_dependent(view, id, selected) => "first retry the failed members, and let the group finish",
        _ => return Ok(()),
    };
    let message = format!("cannot rerun job {id}: a member of the group that it waits for depends on it; {remedy}");
    Err(Refusal::Conflict { message: message.into() })
}

/// Rejects a copy whose unique key is taken. The core would instead let the copy's dependents wait for the key's holder.
/// A holder outside the token's scope is left to the core, which does not reveal that job.
fn check_key_is_free(call: &ApiRequest, view: &StateView, original: JobId, spec: &Spec) -> Result<(), Refusal> {
    let Some(key) = &spec.unique else { return Ok(()) };
    let holder = |state: &State| {
        let job = state.job(state.job_with_unique_key(key)?)?;
        (!revisions::rerun_replaces(job, original, spec, state.rules())).then_some(job.id)
    };
    let holder = read::query_state(view, holder).value.filter(|id| find(call, view, *id, &[]).is_ok());
    holder.map_or(Ok(()), |id| Err(key_is_taken(id)))
}

/// Builds the spec of a copy, which keeps the original's user, tenant and grant, and has no delay.
fn copy_spec(
    call: &ApiRequest,
    id: JobId,
    original: &Spec,
    mut depends_of: impl FnMut(&OpSpec) -> Vec<Depends>,
) -> Spec {
    let mut spec = original.clone();
    spec.ops.iter_mut().for_each(|op| op.depends = depends_of(op));
    // Before feature level 17, the state machine cannot check a change against the original's rights.
    if !call.http.node.feature_level().rules().jobs_store_grants {
        (spec.submitted_by, spec.token) = (None, None);
    }

    Spec {
        parent: None,
        // A run of a schedule is repeated for the same time. Jobs that were stored before 0.13.0 lack the schedule.
        slot: spec.slot.filter(|_| spec.schedule.is_some()),
        origin: Some(Origin::Rerun(id)),
        batch_name: None,
        reasons: Vec::new(),
        when: StartTime::Now,
        ..spec
    }
}

fn require_new(submitted: Submitted) -> Result<Submitted, Refusal> {
    if submitted.existed() { Err(key_is_taken(submitted.id)) } else { Ok(submitted) }
}

fn key_is_taken(holder: JobId) -> Refusal {
    let message = format!(
        "cannot rerun the job: job {holder} has its unique key and has not finished; retry or cancel job {holder}"
    );
    Refusal::Conflict { message: message.into() }
}

fn api_error(call: &ApiRequest, refusal: Refusal) -> ApiError {
    match refusal {
        Refusal::NotFound { id } => call.job_not_found(id),
        refusal => refusal.into(),
    }
}

fn error_body(call: &ApiRequest, refusal: Refusal) -> ErrorBody {
    match (refusal, call.read_scope()) {
        (Refusal::NotFound { id }, Some(scope)) => scope.not_found_error(id),
        (refusal, _) => refusal.into(),
    }
}
