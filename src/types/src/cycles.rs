//! Detects dependency cycles within a batch. Jobs in a cycle could never run, so they are rejected.

use crate::{
    batch::{self, BatchDependencies, DependencyTarget, batch_targets},
    command::BatchItem,
    feature_level::FeatureLevel,
    refusal::{BatchLabel, Cycle, FieldCause, Refusal},
};

/// The maximum number of jobs that a cycle's error message lists. Every job in the cycle receives that message.
const LISTED_JOBS_MAX: usize = 10;
/// The maximum number of detection passes over the remaining jobs. A job in an undetected cycle also depends on a
/// rejected job, and is rejected for that reason.
const ROUNDS_MAX: usize = 10;

/// Rejects cycles and their dependents before the request is appended to the log. This check does not need the state.
pub fn reject_in_request(jobs: &mut [BatchItem]) {
    if jobs.iter().flatten().flat_map(|spec| &spec.ops).all(|op| op.depends.is_empty()) {
        return;
    }

    let names = batch::index_names(jobs);
    let targets = |(at, job): (usize, &BatchItem)| -> Result<Vec<DependencyTarget>, Refusal> {
        let depends = job.as_ref().map_err(Refusal::clone)?.ops.iter().flat_map(|op| &op.depends);
        // Invalid dependencies are rejected later, when the state is available.
        Ok(depends.filter_map(|depend| batch::resolve_reference(&depend.on, at, &names).ok()).collect())
    };
    let mut links: BatchDependencies = jobs.iter().enumerate().map(targets).collect();
    if has_no_internal_dependencies(&links) {
        return;
    }

    let is_unsortable = unsortable_jobs(&links);
    let cycles = find_cycles(&links, &is_unsortable);
    reject_each(jobs, &mut links, cycles, FeatureLevel::NEWEST);

    for at in (0..jobs.len()).filter(|at| is_unsortable[*at]) {
        jobs[at] = Err(match &links[at] {
            Err(refusal) => refusal.clone(),
            Ok(_) => {
                let dependency = batch_targets(&links[at]).find(|member| is_unsortable[*member]);
                batch::rejected_dependency_error(dependency.unwrap_or(at))
            }
        });
    }
}

/// Rejects the jobs that form dependency cycles, with an error that describes the cycle.
///
/// The planner rejects jobs that depend on a cycle without being part of it.
pub fn reject_cycles(jobs: &[BatchItem], links: &mut BatchDependencies, level: FeatureLevel) {
    if has_no_internal_dependencies(links) {
        return;
    }
    let rounds = if level.rules().bounded_job_texts { ROUNDS_MAX } else { usize::MAX };
    for _ in 0..rounds {
        let cycles = find_cycles(links, &unsortable_jobs(links));
        if cycles.is_empty() {
            return;
        }
        reject_each(jobs, links, cycles, level);
    }
}

/// Returns whether the batch has no internal dependencies.
fn has_no_internal_dependencies(links: &BatchDependencies) -> bool {
    links.iter().all(|link| batch_targets(link).next().is_none())
}

fn reject_each(jobs: &[BatchItem], links: &mut BatchDependencies, cycles: Vec<Vec<usize>>, level: FeatureLevel) {
    for cycle in cycles {
        let refusal = cycle_error(jobs, &cycle, level);
        for at in cycle {
            links[at] = Err(refusal.clone());
        }
    }
}

fn cycle_error(jobs: &[BatchItem], members: &[usize], level: FeatureLevel) -> Refusal {
    // Before feature level 6, the error lists every job in the cycle.
    let omitted = if level.rules().bounded_job_texts { members.len().saturating_sub(LISTED_JOBS_MAX) } else { 0 };
    let listed = if omitted > 0 { LISTED_JOBS_MAX } else { members.len() + 1 };
    let labels = members.iter().chain(members.first()).take(listed).map(|at| label(jobs, *at));
    let cycle = Cycle { jobs: labels.collect(), omitted: omitted as u64 };
    let refusal = FieldCause::DependencyCycle { cycle }.at("depends");
    // Older levels truncate the text instead of the list.
    if level.rules().typed_rejections { refusal.short() } else { refusal }
}

/// Marks the jobs that a topological sort cannot order: the members of cycles and their dependents.
fn unsortable_jobs(links: &BatchDependencies) -> Vec<bool> {
    let mut in_degrees: Vec<usize> = vec![0; links.len()];
    let mut dependents: Vec<Vec<usize>> = vec![Vec::new(); links.len()];
    for (at, link) in links.iter().enumerate() {
        for dependency in batch_targets(link) {
            in_degrees[at] += 1;
            dependents[dependency].push(at);
        }
    }

    let mut ready: Vec<usize> = (0..links.len()).filter(|at| in_degrees[*at] == 0).collect();
    while let Some(at) = ready.pop() {
        for dependent in &dependents[at] {
            in_degrees[*dependent] -= 1;
            if in_degrees[*dependent] == 0 {
                ready.push(*dependent);
            }
        }
    }

    in_degrees.into_iter().map(|in_degree| in_degree > 0).collect()
}

/// Finds cycles by following the first open dependency of each open job. A walk that revisits a job has found a cycle.
fn find_cycles(links: &BatchDependencies, open: &[bool]) -> Vec<Vec<usize>> {
    const NEVER: usize = usize::MAX;
    let mut walked_by = vec![NEVER; links.len()];
    let mut cycles = Vec::new();
    for start in (0..links.len()).filter(|at| open[*at]) {
        let mut path = Vec::new();
        let mut at = start;
        while walked_by[at] == NEVER {
            walked_by[at] = start;
            path.push(at);
            at = batch_targets(&links[at]).find(|member| open[*member]).expect("an open job waits for an open one");
        }

        if walked_by[at] == start {
            let from = path.iter().position(|step| *step == at).expect("this walk has visited the job");
            cycles.push(path.split_off(from));
        }
    }
    cycles
}

fn label(jobs: &[BatchItem], at: usize) -> BatchLabel {
    match jobs[at].as_ref().ok().and_then(|spec| spec.batch_name.as_deref()) {
        Some(name) => BatchLabel::Name(name.into()),
        None => BatchLabel::Position(at as u64 + 1),
    }
}
