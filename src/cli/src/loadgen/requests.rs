//! Builds the request paths and bodies for a run, and validates the responses.

use raftq_api::{
    Field, JobId, LeaseId, LeaseItem, LeaseResult, SubmitResult,
    endpoints::{Endpoint, JobListQuery, JobListResponse, ListJobs, ShowJob, ShowStats},
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::LoadError;

/// The queues and jobs that a run's requests refer to.
pub struct RequestFactory {
    /// The queue of this run, from which no other worker claims.
    pub queue: String,
    /// The queue for jobs that only have to exist.
    pub idle_queue: String,
    /// The jobs to read.
    pub ids: Vec<u64>,
}

/// The number of jobs per page.
pub const PAGE_SIZE: u64 = 100;
/// A kind that no pool claims.
const KIND: &str = "bench";

/// The part of a listed job that a run checks. Decoding whole jobs would take CPU time from the measured nodes.
#[derive(Deserialize)]
struct ListedJob {
    id: u64,
    #[serde(default)]
    missing: bool,
}

/// The part of a claimed job that a run needs to finish it.
#[derive(Deserialize)]
pub struct Grant {
    pub job: GrantedJob,
    pub lease: Option<LeaseId>,
}

#[derive(Deserialize)]
pub struct GrantedJob {
    pub id: JobId,
}

#[derive(Deserialize)]
pub struct ClaimResponse {
    pub jobs: Vec<Grant>,
}

#[derive(Deserialize)]
pub struct FinishResponse {
    pub results: Vec<LeaseResult>,
    #[serde(default)]
    pub jobs: Vec<Grant>,
}

impl RequestFactory {
    /// Generates queue names that are unique to this run.
    pub fn random() -> Self {
        let name: u32 = rand::random();
        Self { queue: format!("bench-{name:08x}"), idle_queue: format!("bench-{name:08x}-live"), ids: Vec::new() }
    }

    pub fn submission(&self, batch: u64, payload: usize) -> Vec<u8> {
        submission(&self.queue, batch, payload).to_string().into_bytes()
    }

    pub fn claim(&self, max: u64) -> String {
        json!({ "worker": { "id": "bench" }, "queues": [self.queue], "max": max, "start": true }).to_string()
    }

    /// Builds a claim that waits on an empty queue.
    pub fn empty_queue_claim(&self, wait_ms: u64) -> Value {
        json!({ "worker": { "id": "bench" }, "queues": [format!("{}-none", self.queue)], "wait_ms": wait_ms })
    }

    /// The path that reads `batch` jobs, from a position that depends on the round. Also returns the number of jobs.
    pub fn read_path(&self, round: usize, batch: u64) -> (String, u64) {
        let count = (batch as usize).min(self.ids.len());
        let ids: Vec<u64> = (0..count).map(|k| self.ids[(round + k) % self.ids.len()]).collect();
        if let [id] = ids[..] {
            return (ShowJob(JobId(id)).path(), 1);
        }
        (ListJobs.path_and_query(&status_query(&ids)), count as u64)
    }
}

/// Returns the query that reads the statuses of these jobs.
pub fn status_query(ids: &[u64]) -> JobListQuery {
    let fields = Some(Field::join(&[Field::Id, Field::Status]));
    let joined = ids.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    JobListQuery { ids: Some(joined), fields, limit: Some(ids.len()), ..JobListQuery::default() }
}

/// Returns the path for one page of the unfiltered job list.
pub fn page_path() -> (String, u64) {
    let query = JobListQuery { limit: Some(PAGE_SIZE as usize), ..JobListQuery::default() };
    (ListJobs.path_and_query(&query), PAGE_SIZE)
}

pub fn stats_path() -> (String, u64) {
    (ShowStats.path(), 1)
}

/// The body that submits `count` jobs to `queue`, each with `payload` bytes.
pub fn submission(queue: &str, count: u64, payload: usize) -> Value {
    let spec = json!({ "queue": queue, "kind": KIND, "body": "x".repeat(payload) });
    json!({ "jobs": vec![spec; count as usize] })
}

/// The body that finishes the leased jobs with success, and then makes `claim`. Building a [`Value`] for each request
/// would take CPU time from the measured nodes.
pub fn finish(grants: &[Grant], claim: Option<&str>) -> String {
    let outcome = LeaseItem::SUCCESS;
    let items = grants.iter().filter_map(|grant| {
        let (job, lease) = (grant.job.id.0, grant.lease?.0);
        Some(format!(r#"{{"job":{job},"lease":{lease},"do":"finish","outcome":"{outcome}","exit_code":0}}"#))
    });
    let items = items.collect::<Vec<_>>().join(",");
    match claim {
        Some(claim) => [r#"{"items":["#, items.as_str(), r#"],"claim":"#, claim, "}"].concat(),
        None => [r#"{"items":["#, items.as_str(), "]}"].concat(),
    }
}

/// Returns the ID of a submitted job, or the error if the job was rejected.
pub fn submitted_id(result: SubmitResult) -> Result<u64, LoadError> {
    match (result.id, result.error) {
        (Some(id), _) => Ok(id.0),
        (None, Some(error)) => Err(LoadError::Rejected(error)),
        (None, None) => {
            let problem = "a submission was answered with neither an id nor an error";
            Err(std::io::Error::other(problem).into())
        }
    }
}

/// Fails if a read did not return the requested number of jobs.
pub fn check_read(body: &[u8], jobs: u64) -> Result<(), LoadError> {
    let found = match jobs {
        1 => u64::from(contains(body, b"\"status\"") || contains(body, b"\"submitted\"")),
        _ => serde_json::from_slice::<JobListResponse<ListedJob>>(body)
            .map_or(0, |page| page.jobs.iter().filter(|job| !job.missing && job.id > 0).count() as u64),
    };
    if found == jobs { Ok(()) } else { Err(LoadError::Invalid(format!("a read gave {found} of {jobs} jobs"))) }
}

fn contains(body: &[u8], text: &[u8]) -> bool {
    body.windows(text.len()).any(|window| window == text)
}
