//! Lets the corrected lines of a resubmitted list take the places of the failed jobs that the list no longer has
//! (docs/reference/batches.md, Current jobs).
//!
//! A missing job can belong to another list, so without a key, it leaves only if it has failed and a line replaces it.

use std::collections::{HashMap, HashSet};

use futures::TryStreamExt;
use raftq_api::{
    Field, JobId, JobState, ReplaceMembersRequest, ReplacedMember,
    endpoints::{JobListQuery, ReplaceMembers},
};
use raftq_types::limits::REPLACEMENTS_PER_REQUEST_MAX;

use crate::{
    context::{CliContext, running_job},
    error::CliError,
    output::format::pluralize,
    parse::selector::{Members, SelectorArgs},
    requests::job_json::JobJson,
};

/// The number of IDs that a message lists.
const IDS_LISTED_MAX: usize = 10;
/// The maximum number of groups to repair, because each takes a request.
pub const GROUPS_REPAIRED_MAX: usize = 100;

/// Refers to the lines of a list by their positions.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Repair {
    /// Each job that leaves the batch, and the line that takes its place.
    pub replaced: Vec<(u64, Option<usize>)>,
    /// Other lines for which the waiting callbacks must wait, because any of them can be the corrected line.
    pub added: Vec<usize>,
}

/// The failed members of a batch that a list lacks.
pub struct LackingFailures {
    pub failed: Vec<u64>,
    listed_members: Vec<u64>,
    /// Other work in the group means that the failures can belong to another list.
    is_shared: bool,
}

pub fn is_unsuccessful(job: &JobJson) -> bool {
    matches!(job.state(), Some(JobState::Failed | JobState::Canceled))
}

/// Reads the current jobs of the group's batch.
pub async fn read_members(
    context: &CliContext,
    group: &str,
    states: &[JobState],
    fields: &[Field],
) -> Result<Vec<JobJson>, CliError> {
    let selection = SelectorArgs { group: Some(group.to_owned()), state: states.to_vec(), ..SelectorArgs::default() };
    let selection = selection.with_members(Members::Batch);
    let query = JobListQuery { fields: Some(Field::join(fields)), ..selection.properties() };
    context.list_jobs(query).try_concat().await
}

/// Repairs one group of a list whose lines have no parameters. `ids` has the job of each line, and the submission has
/// created those from `first_new` on.
pub async fn repair_list(context: &CliContext, group: &str, ids: &[u64], first_new: u64) -> Result<(), CliError> {
    let Some(lacking) = read_lacking(context, group, &ids.iter().copied().collect()).await? else { return Ok(()) };
    let (old, new): (Vec<u64>, Vec<u64>) = lacking.listed_members.iter().partition(|id| **id < first_new);
    if lacking.check_correction(context, group, old.len(), new.len()) {
        let positions: HashMap<u64, usize> = ids.iter().enumerate().map(|(position, id)| (*id, position)).collect();
        let repair = Repair::pair(&lacking.failed, new.iter().map(|id| positions[id]).collect());
        note_replaced(context, group, &repair.apply(context, group, ids).await?);
    }
    Ok(())
}

/// Compares a batch with the jobs of a list. Returns `None` if the list lacks no failed member.
pub async fn read_lacking(
    context: &CliContext,
    group: &str,
    ids: &HashSet<u64>,
) -> Result<Option<LackingFailures>, CliError> {
    let fields = [Field::Id, Field::Status, Field::State, Field::Index];
    let mut failed = read_members(context, group, &[JobState::Failed], &fields).await?;
    // The jobs of an array or a table are not lines of this list.
    failed.retain(|job| !ids.contains(&job.id()) && job.index.is_none());
    if failed.is_empty() {
        return Ok(None);
    }

    let members = read_members(context, group, &[], &fields).await?;
    let (listed, others): (Vec<&JobJson>, Vec<_>) = members.iter().partition(|job| ids.contains(&job.id()));
    Ok(Some(LackingFailures {
        failed: failed.iter().map(JobJson::id).collect(),
        listed_members: listed.into_iter().map(JobJson::id).collect(),
        is_shared: others.iter().any(|job| matches!(job.state(), Some(JobState::Succeeded | JobState::Running))),
    }))
}

impl LackingFailures {
    /// Returns whether a list with these numbers of old and new jobs corrects the failures. Warns if it does not.
    pub fn check_correction(&self, context: &CliContext, group: &str, old: usize, new: usize) -> bool {
        let is_correction = old > 0 && !self.is_shared && new >= self.failed.len();
        if !is_correction {
            context.output.note(&format!(
                "group `{group}` has {} outside this list ({}), so its outcome stays failed; to start over, add --new-batch",
                pluralize(self.failed.len() as u64, "failed job"),
                list_ids(&self.failed),
            ));
        }
        is_correction
    }
}

impl Repair {
    /// Pairs the failed jobs with the new lines in their order.
    pub fn pair(failed: &[u64], new: Vec<usize>) -> Self {
        let mut lines = new.into_iter();
        let replaced = failed.iter().map(|id| (*id, lines.next())).collect();
        Self { replaced, added: lines.collect() }
    }

    /// Returns the jobs that have left the batch. `ids` has the job of each line.
    pub async fn apply(&self, context: &CliContext, group: &str, ids: &[u64]) -> Result<Vec<u64>, CliError> {
        let Some(&(first, successor)) = self.replaced.first() else { return Ok(Vec::new()) };
        let entry =
            |old: u64, line: Option<usize>| ReplacedMember { old: JobId(old), new: line.map(|at| JobId(ids[at])) };
        // The added lines come early, so that the other old jobs still hold back the callbacks between two requests.
        let mut entries = vec![entry(first, successor)];
        entries.extend(self.added.iter().map(|line| entry(first, Some(*line))));
        entries.extend(self.replaced[1..].iter().map(|(old, line)| entry(*old, *line)));

        let mut replaced = Vec::new();
        for jobs in entries.chunks(REPLACEMENTS_PER_REQUEST_MAX) {
            let request = ReplaceMembersRequest { jobs: jobs.to_vec() };
            let request = context.request(ReplaceMembers(group.to_owned())).body(&request);
            let response =
                request.map_call(|call| call.map_call(|call| call.sent_by_job(running_job()))).send().await?;
            replaced.extend(response.replaced.iter().map(|id| id.0));
        }
        Ok(replaced)
    }
}

pub fn note_replaced(context: &CliContext, group: &str, replaced: &[u64]) {
    if !replaced.is_empty() {
        let jobs = pluralize(replaced.len() as u64, "job");
        context.output.note(&format!("this list replaces {jobs} in group {group}: {}", list_ids(replaced)));
    }
}

pub fn list_ids(ids: &[u64]) -> String {
    let listed: Vec<String> = ids.iter().take(IDS_LISTED_MAX).map(u64::to_string).collect();
    listed.join(", ") + if ids.len() > IDS_LISTED_MAX { " and more" } else { "" }
}
