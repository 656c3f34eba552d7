//! Proposes a submission and builds its response.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_api::{Submission, SubmitAnswer, SubmitResult, command_directory, long_commands, status_of};
use raftq_core::rows::{RowReader, batches::BatchOwners};
use raftq_raft::{CommittedResponse, Consistency};
use raftq_types::{
    applied::CommandResponse,
    ids::JobId,
    job::{Spec, dependency::group_dependencies},
    refusal::Refusal,
};

use super::{environments::inline_environments, limit_differences::RequestedLimits, unique_keys};
use crate::http::{
    error::ApiError,
    request::{ApiRequest, response::JsonResponse},
};
use crate::views::jobs::read;

/// Enough for the JSON of an accepted job's result.
const RESULT_BYTES: usize = 64;
/// The number of awaited groups that are checked for the jobs of other users.
const AWAITED_GROUPS_MAX: usize = 16;

/// A committed submission.
pub struct SubmittedJobs {
    index: u64,
    results: Vec<SubmitResult>,
    /// The specs that have a unique key, by position.
    keyed_specs: Vec<Option<Arc<Spec>>>,
    limits: RequestedLimits,
    long_command_queues: BTreeSet<Arc<str>>,
    /// The position of the first job that depends on each group.
    callbacks: BTreeMap<Arc<str>, usize>,
    is_single_job: bool,
    is_resubmission: bool,
}

/// Submits the jobs, whose environments must already be stored.
pub async fn propose(call: &ApiRequest, submission: Submission) -> Result<SubmittedJobs, ApiError> {
    // The proposal consumes the submission, so first keep what the response needs.
    let is_single_job = submission.lone;
    let is_resubmission = submission.once;
    let keyed_specs = unique_keys::with_unique_keys(&submission);
    let limits = RequestedLimits::of(&submission);
    let long_command_queues =
        submission.jobs.iter().flatten().filter_map(|spec| long_commands::queue_of(spec)).collect();
    let callbacks = first_callbacks(&submission);

    let committed = propose_or_inline(call, submission).await?;
    let CommandResponse::Submitted(results) = committed.answer else { return Err(ApiError::unexpected_result()) };
    let results = results.into_iter().map(Into::into).collect();
    Ok(SubmittedJobs {
        index: committed.index,
        results,
        keyed_specs,
        limits,
        long_command_queues,
        callbacks,
        is_single_job,
        is_resubmission,
    })
}

impl SubmittedJobs {
    /// A rejected single job gets the error's HTTP status. A batch gets status 200, regardless of the results of the
    /// individual jobs.
    pub async fn into_response(self, call: &ApiRequest) -> JsonResponse<SubmitAnswer> {
        let Self {
            index,
            mut results,
            keyed_specs,
            limits,
            long_command_queues,
            callbacks,
            is_single_job,
            is_resubmission,
        } = self;
        let mut warnings = Vec::new();
        if is_resubmission {
            warnings.extend(Box::pin(unique_keys::warn_of_stale_inputs(call, index, &keyed_specs, &results)).await);
        }
        let failed_holders = unique_keys::failed_holders(call, index, &keyed_specs, &results).await;
        unique_keys::report_differences(call, index, keyed_specs, &mut results).await;
        limits.report(call, index, &mut results).await;

        let mut response = SubmitAnswer { failed_holders, ..SubmitAnswer::default() };
        if !long_command_queues.is_empty() && results.iter().any(|result| result.ok) {
            warnings.extend(pool_warnings(call, index, &long_command_queues).await.unwrap_or_default());
        }
        if !callbacks.is_empty() {
            warnings
                .extend(Box::pin(shared_group_warnings(call, index, &callbacks, &results)).await.unwrap_or_default());
        }
        response.warnings = (!warnings.is_empty()).then_some(warnings);

        response.error = results.first().and_then(|result| result.error.clone()).filter(|_| is_single_job);
        let status = response.error.as_ref().map_or(200, |error| status_of(&error.code));
        let list_bytes = results.len() * RESULT_BYTES;
        response.results = results;
        JsonResponse::with_size_hint(&response, list_bytes).with_status_code(status).at_index(index)
    }
}

fn first_callbacks(submission: &Submission) -> BTreeMap<Arc<str>, usize> {
    let mut callbacks = BTreeMap::new();
    for (position, spec) in submission.jobs.iter().enumerate() {
        for (_, group) in spec.iter().flat_map(|spec| group_dependencies(spec)) {
            if callbacks.len() < AWAITED_GROUPS_MAX {
                callbacks.entry(group).or_insert(position);
            }
        }
    }
    callbacks
}

/// Two operators can pick the same name for their groups, and each callback then receives the jobs of both. Two jobs can
/// pick the same keys, and a callback then receives the jobs of only one.
async fn shared_group_warnings(
    call: &ApiRequest,
    index: u64,
    callbacks: &BTreeMap<Arc<str>, usize>,
    results: &[SubmitResult],
) -> Option<Vec<String>> {
    let view = call.command_view(Consistency::Local, index, call.context.deadline).await.ok()?;
    let user = &call.context.principal;

    let mut warnings = Vec::new();
    for (group, position) in callbacks {
        let Some(id) = results.get(*position).and_then(|result| result.id) else { continue };
        if view.with_state(|reading| reading.state().awaits_other_users(&**reading.rows(), group, id, user)) {
            warnings.push(format!(
                "job {id} also receives the jobs of another user in group `{group}`; if that is another project, use \
                 another group"
            ));
        }

        view.with_state(|reading| {
            let rows = &**reading.rows();
            if let Some(owners) = reading.state().awaited_owners(rows, group, id, user) {
                warnings.extend(missing_jobs_warning(&owners, group, id));
                warnings.extend(other_project_warning(rows, &owners, group, user));
            }
        });
    }
    Some(warnings)
}

fn missing_jobs_warning(owners: &BatchOwners, group: &str, callback: JobId) -> Option<String> {
    let owner = owners.overridden.into_iter().flatten().next()?;
    Some(format!(
        "job {callback} does not receive everything that job {owner} submitted to group `{group}`; if several jobs fill one \
         group, give them different keys, omit --prune, --once and --new-batch, and rerun them"
    ))
}

/// A job's own warning about another directory reaches only its log.
fn other_project_warning(rows: &dyn RowReader, owners: &BatchOwners, group: &str, user: &str) -> Option<String> {
    let directory_of = |id: JobId| {
        let spec = read::stored_spec(rows, id).filter(|spec| spec.submitted_by.as_deref() == Some(user))?;
        command_directory(&spec)
    };
    let earlier = directory_of(owners.unrelated?)?;
    let later = directory_of(owners.last?)?;

    (earlier != later).then(|| {
        format!(
            "jobs of both {earlier} and {later} have filled group `{group}`; if those are two projects, use two groups"
        )
    })
}

/// Read errors are ignored, because the jobs have already been submitted.
async fn pool_warnings(call: &ApiRequest, index: u64, queues: &BTreeSet<Arc<str>>) -> Option<Vec<String>> {
    let view = call.command_view(Consistency::Local, index, call.context.deadline).await.ok()?;
    let pool = view.with_state(|reading| reading.state().pool().clone());
    let members = call.http.node.status().members.len();

    let scope = call.read_scope();
    let visible = queues.iter().filter(|queue| scope.as_ref().is_none_or(|scope| scope.includes_queue(queue)));
    Some(visible.filter_map(|queue| long_commands::warning(queue, &pool, members)).collect())
}

/// New environments can evict environments that no job refers to yet. If that happened to an environment of this
/// submission, the jobs are resubmitted with the environment inlined in each spec.
async fn propose_or_inline(call: &ApiRequest, mut submission: Submission) -> Result<CommittedResponse, ApiError> {
    if submission.environments.is_empty() {
        return propose_once(call, submission).await;
    }

    match propose_once(call, submission.clone()).await {
        Err(ApiError::Rejected(Refusal::EnvironmentGone)) => {
            let environments = std::mem::take(&mut submission.environments);
            propose_once(call, inline_environments(submission, environments).await?).await
        }
        outcome => outcome,
    }
}

async fn propose_once(call: &ApiRequest, submission: Submission) -> Result<CommittedResponse, ApiError> {
    // Waiting claims share the entry, so that a job starts after one commit instead of two.
    let claims = &call.http.waiters.claims;
    let (companions, _unclaimed_job) = claims.companions_for(submission.jobs.iter().flatten(), &call.http.node);
    let command = submission.into_command();
    call.check_level(&command)?;
    call.propose_with_companions(command, companions).await
}
