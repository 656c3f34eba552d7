//! Uploads the output that does not fit in the head and tail of a command's report. The worker stores the output in
//! local files until a node has all of it, so a broken connection loses nothing. Each response contains the node's
//! offset, which lets the upload restart on a different node.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::config::WorkerContext;
use raftq_api::{
    ErrorBody, UploadResponse,
    endpoints::{KeepStderr, KeepStdout, UploadQuery},
};
use raftq_client::{Client, ClientError};
use raftq_common::clock::Clock;
use raftq_output::{AttemptId, EvictionStats, IoClass, OutputStore, Stream, UploadChunk};
use raftq_types::error_code::ErrorCode;
use tokio::time::Instant;

/// How often to look for new output.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The delay before retrying a failed upload.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The retry delay if the cluster's version does not accept output. The cluster may be upgraded later.
const UNSUPPORTED_RETRY_DELAY: Duration = Duration::from_secs(60);
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for one chunk before trying another node. A link with 30 KB per second is fast enough.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

pub struct OutputUploader<'a> {
    context: WorkerContext<'a>,
    /// A dedicated client, so that a slow upload cannot delay the worker's reports.
    client: Client,
    outputs: Arc<OutputStore>,
    /// The next offset to upload for each stream.
    next: BTreeMap<AttemptId, [u64; 2]>,
    /// The run that was tried last.
    last_tried: Option<AttemptId>,
    /// The last problem that was printed, until it is resolved.
    problem: Option<String>,
}

impl<'a> OutputUploader<'a> {
    pub fn new(context: WorkerContext<'a>, outputs: Arc<OutputStore>) -> Result<Self, ClientError> {
        let client = context.client.detached(ATTEMPT_TIMEOUT)?;
        Ok(Self { context, client, outputs, next: BTreeMap::new(), last_tried: None, problem: None })
    }

    /// Uploads output continuously and never returns.
    pub async fn run(&mut self) {
        loop {
            let pause = match self.send_all().await {
                Ok(()) => {
                    self.problem = None;
                    POLL_INTERVAL
                }
                Err(error) => {
                    self.enforce_limits().await;
                    self.handle_error(&error)
                }
            };
            self.report_evictions();
            tokio::time::sleep(pause).await;
        }
    }

    /// Uploads the remaining output after all commands have exited. Gives up if no node accepts the output.
    pub async fn finish(&mut self, time_limit: Duration) {
        let deadline = Instant::now() + time_limit;
        self.report_evictions();
        while self.outputs.attempt_count() > 0 {
            let sent = tokio::time::timeout_at(deadline, self.send_all()).await;
            if let Ok(Err(ClientError::Refused(error))) = &sent
                && is_unsupported(error)
            {
                return;
            }
            if !matches!(sent, Ok(Ok(()))) {
                self.context.observer.note("cannot upload the remaining output of some commands: timed out");
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn send_all(&mut self) -> Result<(), ClientError> {
        let runs = self.outputs.attempts();
        // Evicted runs are gone. The list is sorted.
        self.next.retain(|run, _| runs.binary_search_by_key(run, |(stored, _)| *stored).is_ok());
        if runs.is_empty() {
            return Ok(());
        }

        self.client.copy_nodes_from(self.context.client);
        for (run, is_open) in starting_after(runs, self.last_tried) {
            self.last_tried = Some(run);
            match self.send(run, is_open).await {
                // The job was deleted, or its lease expired long ago.
                Err(ClientError::Refused(error)) if is_gone(&error) => self.remove_run(run).await,
                sent => sent?,
            }
        }
        Ok(())
    }

    /// Applies the limits of the store while no node accepts output.
    async fn enforce_limits(&self) {
        let now_ms = Clock::system().wall_ms();
        // If files cannot be deleted, the next write reports the lack of space.
        drop(self.outputs.run_blocking(IoClass::Write, move |outputs| outputs.enforce_limits(now_ms)).await);
    }

    /// A worker deletes what it has uploaded, so anything that it evicts is lost.
    fn report_evictions(&self) {
        let EvictionStats { runs, bytes } = self.outputs.take_evicted();
        if runs > 0 {
            self.outputs.record_lost_bytes(bytes);
            let reason = "no node accepts uploads, and the local buffer is full";
            self.context.observer.note(&format!(
                "lost the output of {runs} finished commands, except for the excerpts in their reports: {reason}"
            ));
        }
    }

    async fn send(&mut self, run: AttemptId, is_open: bool) -> Result<(), ClientError> {
        let mut next = self.next.get(&run).copied().unwrap_or_default();
        let sent = self.outputs.send((run, is_open), &mut next, |chunk| upload_chunk(&self.client, chunk)).await;
        self.next.insert(run, next);
        if sent? {
            self.remove_run(run).await;
        }
        Ok(())
    }

    async fn remove_run(&mut self, run: AttemptId) {
        self.next.remove(&run);
        // Ignore errors, because remaining files are deleted with the worker's directory.
        drop(self.outputs.run_blocking(IoClass::Write, move |outputs| outputs.remove_attempt(run)).await);
    }

    fn handle_error(&mut self, error: &ClientError) -> Duration {
        if let ClientError::Refused(error) = error
            && is_unsupported(error)
        {
            return UNSUPPORTED_RETRY_DELAY;
        }

        let problem = format!("cannot upload command output, so it is buffered on this machine: {error}");
        if self.problem.as_ref() != Some(&problem) {
            self.context.observer.note(&problem);
            self.problem = Some(problem);
        }
        RETRY_DELAY
    }
}

/// Rotates the sorted `runs` so that `last` comes last. A run that is always rejected then cannot block the others.
///
/// Continuing within the same pass would delay the warning and eviction by [`SEND_TIMEOUT`] for each rejected run.
fn starting_after(mut runs: Vec<(AttemptId, bool)>, last: Option<AttemptId>) -> Vec<(AttemptId, bool)> {
    let tried = runs.partition_point(|(run, _)| Some(*run) <= last);
    runs.rotate_left(tried);
    runs
}

/// Uploads a chunk and returns the next offset that the node expects.
async fn upload_chunk(client: &Client, chunk: UploadChunk) -> Result<u64, ClientError> {
    let UploadChunk { run, stream, from, skip, last, bytes } = chunk;
    let query = UploadQuery { lease: run.lease.0, from, skip, last };
    let deadline = Instant::now() + SEND_TIMEOUT;
    let call = match stream {
        Stream::Stdout => {
            client.endpoint(KeepStdout(run.job)).query(&query).bytes(bytes).deadline(deadline).into_call()
        }
        Stream::Stderr => {
            client.endpoint(KeepStderr(run.job)).query(&query).bytes(bytes).deadline(deadline).into_call()
        }
    };
    Ok(client.call(call?.of_new_versions()).await?.json::<UploadResponse>()?.next)
}

fn is_gone(error: &ErrorBody) -> bool {
    error.code == ErrorCode::StaleLease || error.code == ErrorCode::NotFound && !error.details.is_empty()
}

/// Returns whether the cluster's version does not accept output. `not_found` without details means an unknown route.
fn is_unsupported(error: &ErrorBody) -> bool {
    error.code == ErrorCode::NotFound && error.details.is_empty()
}

#[cfg(test)]
mod tests {
    use raftq_types::ids::{JobId, LeaseId};

    use super::*;

    #[test]
    fn pass_after_a_rejected_run_sends_the_others_first() {
        let run = |number| AttemptId { job: JobId(number), lease: LeaseId(number) };
        let runs = |numbers: [u64; 3]| numbers.map(|number| (run(number), false)).to_vec();
        for (last, order) in [(None, [1, 3, 5]), (Some(1), [3, 5, 1]), (Some(4), [5, 1, 3]), (Some(5), [1, 3, 5])] {
            assert_eq!(starting_after(runs([1, 3, 5]), last.map(run)), runs(order), "after {last:?}");
        }
    }

    #[test]
    fn output_is_dropped_for_missing_job_but_not_for_old_node() {
        let refusal = |code| ErrorBody::new(code, "as refused");
        for (error, gone, unknown) in [
            (refusal("stale_lease"), true, false),
            (refusal("not_found").with("id", 17), true, false),
            (refusal("not_found"), false, true),
            (refusal("busy"), false, false),
        ] {
            assert_eq!(is_gone(&error), gone, "{error:?}");
            assert_eq!(is_unsupported(&error), unknown, "{error:?}");
        }
    }
}
