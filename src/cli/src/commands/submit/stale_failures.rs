//! Reports failed jobs that a resubmitted list leaves behind. A corrected line creates a new job, while the failed job
//! stays in its groups.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_api::{Field, JobRecord, JobStatus, Spec, Suspension, endpoints::JobListQuery};

use super::batch_deps::depends;
use crate::{context::CliContext, requests::job_json, spec_args::warnings::dependency_group};

/// The groups that the submitted jobs belong to or depend on.
#[derive(Default)]
pub struct SubmittedGroups {
    joined: BTreeSet<Arc<str>>,
    awaited: BTreeSet<Arc<str>>,
}

/// The number of most recent buried jobs to examine, and the maximum number to report.
const BURIED_SCANNED_MAX: usize = 1000;
const BURIED_LISTED_MAX: usize = 20;

impl SubmittedGroups {
    pub fn add(&mut self, spec: &Spec) {
        self.joined.extend(spec.groups.iter().cloned());
        self.awaited.extend(depends(spec).filter_map(dependency_group).map(Into::into));
    }

    /// Returns the groups that get new members, except those that a submitted job waits for.
    pub fn only_joined(&self) -> impl Iterator<Item = &str> {
        self.joined.difference(&self.awaited).map(|name| &**name)
    }

    fn contains(&self, name: &str) -> bool {
        self.joined.contains(name) || self.awaited.contains(name)
    }

    /// Reports failed jobs in these groups that are not part of the list. Ignores read errors.
    pub async fn warn_stale_failures(&self, context: &CliContext, submitted: &[u64]) {
        if self.joined.is_empty() && self.awaited.is_empty() {
            return;
        }
        let query = JobListQuery {
            status: Some(JobStatus::Buried.to_string()),
            order: Some("newest".to_owned()),
            fields: Some(Field::join(&[Field::Id, Field::Status, Field::Groups, Field::Suspended])),
            limit: Some(BURIED_SCANNED_MAX),
            ..JobListQuery::default()
        };
        let Ok(page) = context.read_job_page(&query).await else { return };
        if let Some(remark) = self.stale_failure_warning(&page.jobs, &submitted.iter().copied().collect()) {
            context.output.note(&remark);
        }
    }

    fn stale_failure_warning(&self, buried: &[JobRecord], submitted: &BTreeSet<u64>) -> Option<String> {
        let stale = buried
            .iter()
            .filter(|job| job_json::suspension(job) == Some(Suspension::Failed) && !submitted.contains(&job.id.0));
        let left: BTreeMap<u64, &String> =
            stale.filter_map(|job| Some((job.id.0, job.groups.iter().find(|name| self.contains(name))?))).collect();
        let (first, group) = left.first_key_value()?;
        let ids = left.keys().take(BURIED_LISTED_MAX).map(u64::to_string).collect::<Vec<_>>().join(" ");
        Some(match left.len() - 1 {
            0 => format!(
                "job {first} has failed and is not in this list, but blocks group `{group}`; if you fixed its line, \
                 discard it with `raftq delete {ids}`, run `raftq groups {group} --reset`, and submit the list again"
            ),
            more => format!(
                "job {first} of group `{group}` and {more} more have failed and are not in this list, but block their \
                 groups; if you fixed their lines, discard them with `raftq delete {ids}`{}, run `raftq groups \
                 {group} --reset`, and submit the list again",
                if more < BURIED_LISTED_MAX { "" } else { " and so on" }
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn stale_failed_jobs_in_submitted_groups_are_reported() {
        let groups = SubmittedGroups { joined: ["parts".into()].into(), ..SubmittedGroups::default() };
        let job = |id: u64, group: &str| json!({ "id": id, "groups": ["x", group], "status": "buried" });
        let warning = |jobs: Vec<Value>| {
            let jobs: Vec<JobRecord> = serde_json::from_value(jobs.into()).expect("a list of jobs");
            groups.stale_failure_warning(&jobs, &[7].into()).unwrap_or_default()
        };
        let on_hold = json!({ "id": 5, "groups": ["parts"], "status": "buried", "held_by": ["put aside until it is kicked by its id"] });
        assert_eq!(warning(vec![job(7, "parts"), job(6, "other"), on_hold]), "");
        let two = warning(vec![job(4, "parts"), job(2, "parts")]);
        assert!(two.starts_with("job 2 of group `parts` and 1 more ") && two.contains("`raftq delete 2 4`,"), "{two}");
        assert!(warning((10..99).map(|id| job(id, "parts")).collect()).contains(" 28 29` and so on,"));
    }
}
