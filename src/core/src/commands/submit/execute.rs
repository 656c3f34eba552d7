//! Carries out the plans of a submission: creates the new jobs, and merges the others into the jobs with their keys.

use std::sync::Arc;

use raftq_types::{
    applied::{SubmitOutcome, Submitted},
    ids::JobId,
    job::{Dependency, JobRef, OnConflict, Origin, Spec, Status},
    limits,
    refusal::Refusal,
};

use crate::{
    commands::{
        admin::limit,
        submit::{
            ambiguity, cardinality, conflict, depend, files,
            plan::{JobPlan, JobPlans, NewJob, assign_ids},
            revision::Predecessors,
        },
    },
    context::{ApplyContext, attempt, authorized_job::AuthorizedJob, stream_files},
    migrate::replay::source_tables,
    rows::{FinishedPlace, GroupEntry, SubmittedSpec, keys, search::SearchTerm},
};

/// The result for each job, in request order.
pub type SubmitResults = Vec<Result<Submitted, Refusal>>;

pub fn execute_plans(context: &mut ApplyContext, plans: JobPlans, default_policy: OnConflict) -> SubmitResults {
    ambiguity::record_unkeyed_jobs(context, &plans, default_policy);

    let ids = assign_ids(context, &plans);
    let mut results = SubmitResults::with_capacity(plans.len());
    let mut completed = Vec::new();

    for (position, plan) in plans.into_iter().enumerate() {
        let result = plan.and_then(|plan| match plan {
            JobPlan::New(job) => {
                let id = ids[position].expect("a new job has an ID");
                conflict::create_successor(context, job.superseded, id, |context| create(context, job, &ids));
                Ok(Submitted { id, outcome: SubmitOutcome::Created })
            }
            JobPlan::Existing { spec, id } => {
                merge_groups(context, &spec, id);
                context.batches().resume_callback(id, spec.origin);
                conflict::resolve(context, id, &spec, spec.on_conflict.unwrap_or(default_policy))
            }
            JobPlan::Completed { spec, id } => {
                if context.state.rules().skipped_jobs_merge_groups {
                    merge_groups(context, &spec, id);
                }
                completed.push((id, spec));
                Ok(Submitted { id, outcome: SubmitOutcome::Existing })
            }
            JobPlan::Duplicate { spec, first_position } => {
                let id = results[first_position].clone()?.id;
                merge_groups(context, &spec, id);

                // The first job was only just created, so there is no failure for the other policies to retry.
                let policy = spec.on_conflict.filter(|policy| *policy == OnConflict::Replace);
                conflict::resolve(context, id, &spec, policy.unwrap_or(OnConflict::Keep))
            }
        });
        results.push(result);
    }

    // A later job of the list may have started a new batch after a reset, which must include the entire list.
    for (id, spec) in &completed {
        context.batches().join_by_key(*id, spec);
    }
    results
}

/// Creates a job. `submission_ids` has the ID of each job in the same submission.
fn create(context: &mut ApplyContext, new_job: NewJob, submission_ids: &[Option<JobId>]) {
    let id = context.next_job_id();
    let submitted_at = context.submitted_at();
    let predecessors = Predecessors::of(context, &new_job.spec);

    // References by position or name, and the origin, mean something only within this request.
    let target_ids: Vec<JobId> = new_job.targets.iter().map(|target| target.id(submission_ids)).collect();
    let mut spec = depend::with_ids(new_job.spec, &target_ids);
    let origin = spec.origin.and_then(|_| Arc::make_mut(&mut spec).origin.take());
    index_spec(context, id, &spec);
    if let Some(Origin::Rerun(original)) = origin {
        stream_files::pass_on(context, original, id, &spec);
    }
    predecessors.pass_on_stream_files(context, id, &spec);

    let mut job = submitted_at.build_job_from_template(id, &spec, &new_job.template);
    job.wait.not_before = context.not_before(spec.when);
    context.last_template = Some(new_job.template);

    // A job can depend on its own group, so its dependencies are evaluated before it joins.
    let memberships = context.batches().prepare_job(id, &spec, origin);
    let mut dependencies = predecessors.add_waits(context, evaluate_dependencies(context, id, &spec, origin));
    if new_job.is_replacement && spec.revision.is_none() {
        dependencies = Predecessors::still_running(context, &spec).add_waits(context, dependencies);
    }

    context.restart_idle_groups(&spec.groups);
    context.batches().bind(id, &spec, &dependencies);
    context.batches().add_job(id, &spec, origin, memberships);
    context.join_groups(id, &spec.groups);
    if !dependencies.is_empty() {
        job.extras_mut().waits = true;
    }

    // Admission reads the names of the awaited groups from the stored spec.
    context.put_first_spec(id, spec.clone(), submitted_at);
    stream_files::index(context, id, &spec);
    context.admit(Box::new(job), dependencies);
    predecessors.replace(context, id);

    if let Some(Origin::Rerun(original)) = origin {
        context.hand_over_steps(original);
    }
}

/// Records a new job under everything that its spec names.
fn index_spec(context: &mut ApplyContext, id: JobId, spec: &Spec) {
    limit::redefine_idle_groups(context.state, spec);
    cardinality::create_groups(context, spec);
    if let Some(digest) = spec.environment {
        context.state.environments.add_use(&mut context.state.changes, digest);
    }
    for group in &spec.groups {
        context.state.changes.put(keys::Group(group.clone(), id), GroupEntry::Listed);
    }
    context.index_name(id, spec.name.as_deref());
    context.index_new_labels(id, SearchTerm::labels(spec));
    context.report_name(id, spec.name.as_deref());
    context.record_run(id, spec);
}

/// Returns the dependencies of all ops, with the outcomes that are already known.
fn evaluate_dependencies(context: &ApplyContext, id: JobId, spec: &Spec, origin: Option<Origin>) -> Box<[Dependency]> {
    let mut dependencies = Vec::new();
    for (op_index, op) in spec.ops.iter().enumerate() {
        for depends in &op.depends {
            let accept = depend::stored_statuses(context, depends);
            let (on, outcome) = match &depends.on {
                JobRef::Id(target) => {
                    let target = context.follow_continuations(*target);
                    let assumed = depend::is_deleted_input(context.view(), origin, target).then_some(Status::Success);
                    (target, assumed.or_else(|| depend::known_outcome(context.view(), target, accept)))
                }
                JobRef::Group(group) => {
                    let marker = Dependency::group_marker(dependencies.len());
                    (marker, depend::group_outcome(context.view(), group, id, spec, accept))
                }
                JobRef::Back(_) | JobRef::Named(_) => panic!("a stored spec refers to jobs by ID"),
            };
            dependencies.push(Dependency { op: op_index as u32, on, accept, outcome });
        }
    }
    dependencies.into()
}

/// Adds the job that has the unique key of a duplicate submission to the groups of that submission.
fn merge_groups(context: &mut ApplyContext, spec: &Spec, id: JobId) {
    if !context.state.rules().batches || context.can_change(id) {
        files::update_record(context, id, spec);
        extend_groups(context, spec, id);
        if let Some(adopted) = with_key_of(context, spec, id).or_else(|| source_tables::shared_row(context, spec, id)) {
            // As in `extend_groups`, the job now needs a row of its own.
            let spec_bytes = adopted.spec.bytes();
            context.put_spec(id, adopted.spec, adopted.submitted_at);
            set_spec_size(context, id, spec_bytes);
        }
    }
    context.batches().add_found_job(id, spec);
}

/// Returns the spec of job `id` with the duplicate's key and directory, if the job has not recorded its own.
fn with_key_of(context: &ApplyContext, duplicate: &Spec, id: JobId) -> Option<SubmittedSpec> {
    let key = duplicate.key.as_ref()?;
    let mut stored = context.read(keys::Spec(id))?;
    let is_complete = stored.spec.key.as_ref().is_some_and(|own| own.directory.is_some() || key.directory.is_none());
    if is_complete {
        return None;
    }

    Arc::make_mut(&mut stored.spec).key = Some(key.clone());
    Some(stored)
}

/// Adds the duplicate's groups to the job's spec, if they fit the size limits.
fn extend_groups(context: &mut ApplyContext, duplicate: &Spec, id: JobId) {
    let SubmittedSpec { mut spec, submitted_at } = context.read(keys::Spec(id)).expect("each job has a spec");
    let new_groups: Vec<Arc<str>> = duplicate.groups.difference(&spec.groups).cloned().collect();
    if new_groups.is_empty() {
        return;
    }

    Arc::make_mut(&mut spec).groups.extend(new_groups.iter().cloned());
    let spec_bytes = spec.bytes();
    let fits_job =
        context.find_unchecked(id).is_some_and(|found| attempt::spec_fits_size_limit(found.job(), spec_bytes));
    if spec.groups.len() > limits::GROUPS_MAX || spec_bytes > limits::JOB_BYTES_MAX || !fits_job {
        return;
    }

    context.restart_idle_groups(&new_groups);
    for group in &new_groups {
        context.state.changes.put(keys::Group(group.clone(), id), GroupEntry::Listed);
    }
    if context.live_job(id).is_some() {
        context.join_groups(id, &new_groups);
    } else if let Some(job) = context.finished_job(id) {
        new_groups.iter().for_each(|group| context.count_finished(group, &job));
    }

    // The job now needs a separate row, because the stored spec differs from the spec that the job was created from.
    context.put_spec(id, spec, submitted_at);
    set_spec_size(context, id, spec_bytes);
}

/// Updates the size of a job's spec. The job may be finished, possibly since its submission because of a failed
/// dependency.
pub(super) fn set_spec_size(context: &mut ApplyContext, id: JobId, spec_bytes: usize) {
    if context.live_job(id).is_some() {
        context.change(AuthorizedJob::system(id), |job, writer| attempt::set_spec_bytes(job, writer, spec_bytes));
        return;
    }

    let mut finished = context.finished_row(id).expect("a job that is not live has finished");
    finished.job.spec_bytes = u32::try_from(spec_bytes).expect("the size of a spec was checked");
    context.state.changes.put(FinishedPlace::of(&finished.job).key_of(id), finished);
}
