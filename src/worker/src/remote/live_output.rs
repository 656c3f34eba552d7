//! Collects the output of running commands. Touches carry the output to the leader, which shows it to users.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use raftq_api::{LeaseId, OutputTail};

use crate::{LiveTail, TaskHandle};

/// How often to read the output. Each read that finds something new costs a touch.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct LiveOutputCollector {
    latest: BTreeMap<LeaseId, LatestOutput>,
    polls: FuturesUnordered<BoxFuture<'static, (TaskHandle, Option<LiveTail>)>>,
    /// The total byte counts for each output that was taken, as `LEASE:STDOUT:STDERR`.
    totals: Vec<String>,
}

#[derive(Default)]
struct LatestOutput {
    tail: LiveTail,
    has_unsent_output: bool,
    /// Whether this is the command's final output.
    is_last: bool,
}

impl LiveOutputCollector {
    pub fn insert(&mut self, handle: TaskHandle) {
        self.latest.insert(handle.lease(), LatestOutput::default());
        self.polls.push(poll_output(handle));
    }

    /// Waits for the next run with new output. Stays pending while no command is running.
    pub async fn next(&mut self) -> LeaseId {
        loop {
            let Some((handle, tail)) = self.polls.next().await else { return std::future::pending().await };
            let lease = handle.lease();
            // A missing tail means that the command has exited.
            let (Some(latest), Some(tail)) = (self.latest.get_mut(&lease), tail) else { continue };
            self.polls.push(poll_output(handle));
            // Memory usage changes constantly and does not justify a touch by itself.
            if (&latest.tail.stdout, &latest.tail.stderr) != (&tail.stdout, &tail.stderr) {
                *latest = LatestOutput { tail, has_unsent_output: true, is_last: false };
                return lease;
            }
        }
    }

    /// The output that has not been sent yet.
    pub fn take(&mut self, lease: LeaseId) -> Option<OutputTail> {
        let latest = self.latest.get_mut(&lease).filter(|latest| latest.has_unsent_output)?;
        latest.has_unsent_output = false;
        let LiveTail { stdout, stderr, .. } = latest.tail.clone();
        if latest.is_last {
            self.latest.remove(&lease);
        }
        self.totals.push(format!("{}:{}:{}", lease.0, stdout.total, stderr.total));
        Some(OutputTail::Both { stdout: stdout.text, stderr: stderr.text })
    }

    /// The byte counts that belong to the output taken since the last call.
    pub fn take_totals(&mut self) -> Option<String> {
        let totals = std::mem::take(&mut self.totals);
        (!totals.is_empty()).then(|| totals.join(","))
    }

    /// Records that the command exited. `rest` is the tail of the output if the command's report is truncated.
    pub fn mark_finished(&mut self, lease: LeaseId, rest: Option<LiveTail>) {
        match rest {
            Some(tail) => {
                self.latest.insert(lease, LatestOutput { tail, has_unsent_output: true, is_last: true });
            }
            None => drop(self.latest.remove(&lease)),
        }
    }
}

fn poll_output(handle: TaskHandle) -> BoxFuture<'static, (TaskHandle, Option<LiveTail>)> {
    Box::pin(async move {
        tokio::time::sleep(POLL_INTERVAL).await;
        let tail = handle.tail().await;
        (handle, tail)
    })
}
