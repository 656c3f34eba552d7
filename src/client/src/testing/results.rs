//! The results of a group or of a job's dependencies in the test cluster. Each list is one page.

use raftq_api::{ErrorBody, JobId, JobRef, ResultPage, ResultRecord};

use super::queue::{Job, Queue};

impl Queue {
    pub(super) fn group_results(&self, name: &str) -> ResultPage {
        let is_callback = |job: &Job| job.spec.depends.iter().any(|depends| depends.on == JobRef::Group(name.into()));
        page(self.jobs.iter().filter(|job| job.is_in_group(name) && !is_callback(job)))
    }

    pub(super) fn inputs(&mut self, id: JobId) -> Result<ResultPage, ErrorBody> {
        let awaited: Vec<JobId> = self.job(id)?.awaited_jobs().collect();
        Ok(page(awaited.into_iter().map(|id| &self.jobs[id.0 as usize - 1])))
    }
}

fn page<'a>(jobs: impl Iterator<Item = &'a Job>) -> ResultPage {
    let results = jobs.map(|job| ResultRecord {
        id: job.id,
        name: job.spec.name.as_deref().map(Into::into),
        group: None,
        index: None,
        params: None,
        summary: None,
        status: Some(job.status.to_string().as_str().into()),
        state: Some(job.state().into()),
        result: job.result.clone(),
        fail_reason: job.fail_reason.clone().filter(|_| job.status.is_unsuccessful()),
        error: job.error.as_deref().filter(|_| job.status.is_unsuccessful()).map(Into::into),
    });
    ResultPage { results: results.collect(), ..ResultPage::default() }
}
