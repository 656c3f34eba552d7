//! Uploads the output that does not fit in the head and tail of a command's report. The worker stores the output in
//! local files until a node has all of it, so a broken connection loses nothing. Each response contains the node's
//! offset, which lets the upload restart on a different node.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::config::WorkerContext;
use raftq_api::{
    Body, ChunkUploadRequest, ErrorBody, UploadResponse, UploadedChunk,
    endpoints::{KeepChunks, KeepStderr, KeepStdout, UploadQuery},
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
/// Longer chunks fill a request of their own. With this limit, the shared request stays below the limit for bodies.
const SHARED_CHUNK_BYTES_MAX: usize = 8 << 10;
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
                    self.report_problem(&error);
                    RETRY_DELAY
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
        let runs = self.send_short_chunks(runs).await?;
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

    /// Sends the few new lines of all running commands in one request. Returns the runs that need their own requests,
    /// in order.
    async fn send_short_chunks(&mut self, runs: Vec<(AttemptId, bool)>) -> Result<Vec<(AttemptId, bool)>, ClientError> {
        let (open, closed): (Vec<_>, Vec<_>) = runs.into_iter().partition(|(_, is_open)| *is_open);
        let mut others = BTreeSet::from_iter(closed);

        let mut streams = Vec::new();
        let mut chunks = Vec::new();
        for (run, stream) in open.into_iter().flat_map(|(run, _)| Stream::BOTH.map(|stream| (run, stream))) {
            let from = self.next.entry(run).or_default()[stream as usize];
            let Some(chunk) = self.outputs.next_chunk(run, stream, from).await else { continue };

            let is_short = chunk.begins == from && chunk.bytes.len() <= SHARED_CHUNK_BYTES_MAX;
            if is_short && chunks.len() < ChunkUploadRequest::CHUNKS_MAX {
                let data = Body::Binary(chunk.bytes.into());
                chunks.push(UploadedChunk {
                    job: run.job,
                    lease: run.lease.0,
                    stderr: stream == Stream::Stderr,
                    from,
                    data,
                });
                streams.push((run, stream));
            } else {
                others.insert((run, true));
            }
        }

        if !chunks.is_empty() {
            let call = self.client.endpoint(KeepChunks).body(&ChunkUploadRequest { chunks }).without_key();
            let response = call.deadline(Instant::now() + SEND_TIMEOUT).send().await?;
            for ((run, stream), next) in streams.into_iter().zip(response.next) {
                match next {
                    Some(next) => self.next.entry(run).or_default()[stream as usize] = next,
                    None => _ = others.insert((run, true)),
                }
            }
        }
        Ok(others.into_iter().collect())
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

    fn report_problem(&mut self, error: &ClientError) {
        let problem = format!("cannot upload command output, so it is buffered on this machine: {error}");
        if self.problem.as_ref() != Some(&problem) {
            self.context.observer.note(&problem);
            self.problem = Some(problem);
        }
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
    Ok(client.call(call?).await?.json::<UploadResponse>()?.next)
}

fn is_gone(error: &ErrorBody) -> bool {
    error.code == ErrorCode::StaleLease || error.code == ErrorCode::NotFound && !error.details.is_empty()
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
    fn output_is_dropped_only_for_missing_job_or_lease() {
        let refusal = |code| ErrorBody::new(code, "as refused");
        for (error, gone) in [
            (refusal("stale_lease"), true),
            (refusal("not_found").with("id", 17), true),
            (refusal("not_found"), false),
            (refusal("busy"), false),
        ] {
            assert_eq!(is_gone(&error), gone, "{error:?}");
        }
    }
}
