//! Waits for all of a client's awaited jobs over a few connections.
//!
//! Each poller takes up to 1,000 waits from the front of a queue, sends one long poll for them, and returns the
//! remaining waits to the back. If a wait finds every poller busy, one poller abandons its long poll. That closes a
//! connection, so the pollers use short polls instead for as long as more waits arrive.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    mem,
    sync::Arc,
    time::Duration,
};

use raftq_api::{
    ErrorBody, Field, JobId, JobRecord, JobStatus,
    endpoints::{JobListQuery, JobListResponse, ListJobs, StuckJob},
};
use raftq_common::sync::Mutex;
use raftq_types::error_code::ErrorCode;
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, sleep, sleep_until},
};

use crate::{Client, ClientError, request::millis};

/// Short enough for proxies, which close idle connections.
pub(super) const LONG_POLL: Duration = Duration::from_secs(20);
pub(crate) const OUTAGE_PAUSE: Duration = Duration::from_millis(200);
/// The length of a poll while more waits are likely to arrive.
const ARRIVAL_POLL: Duration = Duration::from_millis(50);
/// The length of a poll while other waits are queued.
const ROTATION_POLL: Duration = Duration::from_millis(500);
const POLLERS_MAX: usize = 4;
const JOBS_PER_POLL_MAX: usize = 1000;
/// Leaves room for the other parameters, because common proxies limit a request line to 8 KiB.
const ID_LIST_BYTES_MAX: usize = 7500;
const ENCODED_COMMA: &str = "%2C";
const OUTCOME_FIELDS: [Field; 6] =
    [Field::Id, Field::Status, Field::State, Field::FailReason, Field::ErrorLine, Field::Outcome];
pub(super) const ENDED: [JobStatus; 4] = [JobStatus::Success, JobStatus::Error, JobStatus::Canceled, JobStatus::Buried];

#[derive(Default)]
pub(crate) struct Waiter {
    queue: Mutex<Queue>,
    backlog: Notify,
}

#[derive(Default)]
struct Queue {
    waits: VecDeque<Wait>,
    has_arrivals: bool,
    pollers: usize,
}

/// Two callers never share a wait, because a poll in flight can report a failure that the later caller has retried.
struct Wait {
    job: JobId,
    reply: oneshot::Sender<Result<Arc<JobRecord>, ClientError>>,
}

/// Counts as a poller until the queue is empty or the poller's runtime shuts down.
struct Poller {
    client: Client,
    is_counted: bool,
}

/// Returns the job once it has finished, has failed or is on hold, or is stuck behind such a job.
pub(super) async fn wait_for_end(client: &Client, job: JobId) -> Result<Arc<JobRecord>, ClientError> {
    loop {
        let (reply, result) = oneshot::channel();
        {
            let mut queue = client.shared.waiter.queue.lock();
            queue.waits.push_back(Wait { job, reply });
            queue.has_arrivals = true;
        }
        request_poller(client);
        // The wait is lost if it was taken by a poller whose runtime has shut down.
        if let Ok(result) = result.await {
            return result;
        }
    }
}

pub(crate) fn is_outage(error: &ClientError) -> bool {
    matches!(error, ClientError::Unreachable { .. } | ClientError::NoLeader { .. } | ClientError::Timeout { .. })
        || matches!(error.known_code(), Some(ErrorCode::Busy | ErrorCode::Timeout))
}

fn request_poller(client: &Client) {
    let waiter = &client.shared.waiter;
    let mut queue = waiter.queue.lock();
    if queue.pollers == POLLERS_MAX {
        return waiter.backlog.notify_one();
    }
    queue.pollers += 1;
    drop(queue);
    tokio::spawn(Poller { client: client.clone(), is_counted: true }.run());
}

impl Waiter {
    async fn wait_for_backlog(&self) {
        loop {
            self.backlog.notified().await;
            if !self.queue.lock().waits.is_empty() {
                return;
            }
        }
    }
}

impl Queue {
    /// Takes as many waits as fit in one request, and drops those whose callers are gone.
    fn take_waits(&mut self) -> Vec<Wait> {
        let mut waits = Vec::new();
        let mut bytes = 0;
        while waits.len() < JOBS_PER_POLL_MAX
            && bytes < ID_LIST_BYTES_MAX
            && let Some(wait) = self.waits.pop_front()
        {
            if !wait.reply.is_closed() {
                bytes += wait.job.to_string().len() + ENCODED_COMMA.len();
                waits.push(wait);
            }
        }
        waits
    }
}

impl Poller {
    async fn run(mut self) {
        let mut remaining = Vec::new();
        while let Some((mut waits, duration)) = self.exchange_waits(remaining) {
            let jobs = waits.iter().map(|wait| wait.job).collect();
            let polled = tokio::select! {
                biased;
                polled = self.poll(jobs, duration) => polled,
                () = self.client.shared.waiter.wait_for_backlog(), if duration == LONG_POLL => Ok(Vec::new()),
                () = wait_until_abandoned(&mut waits) => Ok(Vec::new()),
            };
            remaining = deliver(waits, polled);
        }
    }

    /// Returns the waits for the next poll, and its length.
    fn exchange_waits(&mut self, remaining: Vec<Wait>) -> Option<(Vec<Wait>, Duration)> {
        let mut queue = self.client.shared.waiter.queue.lock();
        queue.waits.extend(remaining);
        let waits = queue.take_waits();
        if waits.is_empty() {
            // Retiring under the same lock ensures that the next wait starts a new poller.
            queue.pollers -= 1;
            self.is_counted = false;
            return None;
        }

        let expects_arrivals = mem::take(&mut queue.has_arrivals) && queue.pollers == POLLERS_MAX;
        if queue.waits.is_empty() {
            return Some((waits, if expects_arrivals { ARRIVAL_POLL } else { LONG_POLL }));
        }
        drop(queue);
        request_poller(&self.client);
        Some((waits, ROTATION_POLL))
    }

    /// Returns the jobs that have ended, are stuck or are missing.
    async fn poll(&self, jobs: BTreeSet<JobId>, duration: Duration) -> Result<Vec<JobRecord>, ClientError> {
        let query = JobListQuery {
            ids: Some(jobs.iter().map(JobId::to_string).collect::<Vec<_>>().join(",")),
            status: Some(JobStatus::join(&ENDED)),
            archived: Some(true),
            fields: Some(Field::join(&OUTCOME_FIELDS)),
            wait_ms: Some(millis(duration)),
            ..JobListQuery::default()
        };

        let started = Instant::now();
        let call = self.client.endpoint(ListJobs).query(&query).waiting(duration);
        match call.deadline(self.client.deadline() + duration).fetch::<JobListResponse<JobRecord>>().await {
            Ok(list) if !list.jobs.is_empty() => return Ok(list.jobs),
            Ok(list) if !list.stuck.is_empty() => return Ok(list.stuck.into_iter().map(to_record).collect()),
            // A node that is shutting down responds immediately.
            Ok(_) => sleep_until(started + duration.min(OUTAGE_PAUSE)).await,
            Err(error) if is_outage(&error) => {
                tracing::warn!(jobs = jobs.len(), %error, "cannot wait for jobs; retrying");
                sleep(OUTAGE_PAUSE).await;
            }
            Err(error) => return Err(error),
        }
        Ok(Vec::new())
    }
}

impl Drop for Poller {
    fn drop(&mut self) {
        if self.is_counted {
            let mut queue = self.client.shared.waiter.queue.lock();
            queue.pollers -= 1;
            // The callers queue their waits again, and start a poller on their own runtime.
            queue.waits.clear();
        }
    }
}

fn to_record(StuckJob { id, message, .. }: StuckJob) -> JobRecord {
    let fail_reason = Some(raftq_types::fail_reason::DEPENDENCY.into());
    JobRecord { id, status: JobStatus::Blocked, fail_reason, error_line: Some(message), ..JobRecord::default() }
}

async fn wait_until_abandoned(waits: &mut [Wait]) {
    for wait in waits {
        wait.reply.closed().await;
    }
}

/// Returns the waits that have no result yet.
fn deliver(waits: Vec<Wait>, polled: Result<Vec<JobRecord>, ClientError>) -> Vec<Wait> {
    let ended = polled.map(|jobs| jobs.into_iter().map(|job| (job.id, Arc::new(job))).collect::<HashMap<_, _>>());
    let mut remaining = Vec::new();
    for wait in waits {
        let result = match ended.as_ref().map(|ended| ended.get(&wait.job)) {
            Ok(Some(job)) if job.missing => {
                let error = ErrorBody::new(ErrorCode::NotFound.as_str(), format!("job {} does not exist", job.id));
                Err(ClientError::Refused(error.with("id", job.id.0)))
            }
            Ok(Some(job)) => Ok(Arc::clone(job)),
            Ok(None) => {
                remaining.push(wait);
                continue;
            }
            Err(error) => Err(error.clone()),
        };

        // The caller might have stopped waiting.
        let _ = wait.reply.send(result);
    }
    remaining
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt, stream::FuturesUnordered};
    use serde_json::json;
    use tokio::{runtime::Builder, time::timeout};

    use super::*;
    use crate::mock_node::{MockNode, ScriptedReply, client};

    /// Starts a node on which only the job `ended` has ended, and long polls for other jobs never return.
    async fn node_where_ended(ended: usize) -> MockNode {
        MockNode::start_with(move |request| {
            let query = request.line.split(['?', ' ']).nth(2).expect("a query");
            let mut parameters = form_urlencoded::parse(query.as_bytes());
            let (_, ids) = parameters.find(|(name, _)| name == "ids").expect("a list of IDs");
            if ids.split(',').any(|id| id == ended.to_string()) {
                ScriptedReply::Respond(200, json!({ "jobs": [{ "id": ended, "status": "canceled" }] }))
            } else if query.contains(&format!("wait_ms={}", millis(LONG_POLL))) {
                ScriptedReply::Hang
            } else {
                ScriptedReply::Respond(200, json!({ "jobs": [] }))
            }
        })
        .await
    }

    #[tokio::test]
    async fn wait_for_more_jobs_than_fit_rotates_through_all() {
        let count = POLLERS_MAX * JOBS_PER_POLL_MAX + 1;
        let node = node_where_ended(count).await;
        let client = client(&[&node]);

        let mut waits: FuturesUnordered<_> = (1..=count as u64).map(|id| wait_for_end(&client, JobId(id))).collect();
        let ended = timeout(LONG_POLL, waits.next()).await.unwrap().unwrap().unwrap();

        assert_eq!(ended.id.0, count as u64);
        assert_eq!(client.shared.waiter.queue.lock().pollers, POLLERS_MAX);
    }

    #[tokio::test]
    async fn wait_while_every_poller_is_busy_does_not_wait_for_long_poll() {
        let node = node_where_ended(2).await;
        let client = client(&[&node]);

        let mut pending = Vec::new();
        for _ in 0..2 * POLLERS_MAX {
            let mut wait = Box::pin(wait_for_end(&client, JobId(1)));
            assert!(futures::poll!(&mut wait).is_pending());
            pending.push(wait);
            tokio::task::yield_now().await;
        }

        assert!(timeout(LONG_POLL / 2, wait_for_end(&client, JobId(2))).await.unwrap().is_ok());
    }

    #[test]
    fn take_waits_with_long_ids_fits_the_request_line_of_a_proxy() {
        let (replies, _callers): (Vec<_>, Vec<_>) = (0..JOBS_PER_POLL_MAX).map(|_| oneshot::channel()).unzip();
        let waits = replies.into_iter().zip(1_000_000..).map(|(reply, id)| Wait { job: JobId(id), reply }).collect();
        let mut queue = Queue { waits, ..Queue::default() };
        assert_eq!([queue.take_waits().len(), queue.take_waits().len()], [750, 250]);
    }

    #[test]
    fn wait_whose_poller_lost_its_runtime_continues() {
        let [first, second] = [(); 2].map(|()| Builder::new_current_thread().enable_all().build().unwrap());
        let node = second.block_on(node_where_ended(1));
        let client = client(&[&node]);

        let mut wait = Box::pin(wait_for_end(&client, JobId(1)));
        first.block_on(async {
            assert!(futures::poll!(&mut wait).is_pending());
        });

        drop(first);

        assert_eq!(second.block_on(wait).unwrap().status, JobStatus::Canceled);
    }
}
