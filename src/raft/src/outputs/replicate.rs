//! Makes sure that a second member has an intact copy of each output.
//!
//! ```text
//!   batch of due runs ──► inventory of every member ──► repair local corruption ──► copy what nobody else has
//! ```

use std::{collections::BTreeSet, fmt::Display, time::Duration};

use futures::future::join_all;
use raftq_output::{
    AttemptId, AttemptInventory, ChunkOrigin, CorruptSegment, DueAttempt, Inventory, IoClass, OutputChunk, OutputStore,
    UploadChunk,
};
use tokio::time::{Instant, sleep};

use crate::{
    node_core::NodeCore,
    rpc::{
        message::{
            CopySpaceRequest, InventoryRequest, OutputRequest, OutputTimestamp, PeerRejection, RpcKind, StatusReply,
            StatusRequest,
        },
        pool::CallError,
    },
    types::Member,
};

const BATCH_ATTEMPTS_MAX: usize = 512;
/// The time limit for a batch, because its inventories become stale and newer output may be waiting.
const BATCH_TIME: Duration = Duration::from_secs(1);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Long enough for one piece on a slow link.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The inventory timeout for a member that failed recently. Its disk may be hung, which would delay every batch.
const FAILED_TARGET_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after each MiB, which limits copying to 20 MiB per second.
const PAUSE_PER_MIB: Duration = Duration::from_millis(50);
const REPAIR_CHUNK_BYTES: u64 = 1 << 18;
/// How long a copy on an unreachable member still counts. A quick restart then causes no copying.
const DOWNTIME_MAX: Duration = Duration::from_secs(30);
/// A member that rejects this many copies gets no more in the same batch.
const REJECTIONS_MAX: u32 = 3;

/// The result of one batch.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BatchOutcome {
    pub has_more: bool,
    /// The length of the output that no member accepted.
    pub rejected_bytes: u64,
}

/// A member that responded with its inventory for the current batch.
struct CopyTarget {
    id: u64,
    member: Member,
    inventory: Inventory,
    rejections: u32,
    /// A copy in this batch may have evicted output that the inventory still lists.
    has_evicted: bool,
}

impl NodeCore {
    /// The other members, without member `leaving`.
    pub(crate) fn copy_targets(&self, leaving: Option<u64>) -> BTreeSet<u64> {
        let membership = self.membership();
        let members = membership.membership().nodes().map(|(&id, _)| id);
        members.filter(|id| *id != self.options.id && Some(*id) != leaving).collect()
    }

    /// Verifies or creates the second copies of one batch of due runs. Copies on member `leaving` do not count. The
    /// caller holds the replication lock.
    pub(crate) async fn replicate_batch(&self, leaving: Option<u64>) -> BatchOutcome {
        let outputs = &self.options.outputs;
        let members = self.copy_targets(leaving);
        if members.is_empty() {
            return BatchOutcome::default();
        }

        if outputs.has_unloaded_due_attempts()
            && let Err(error) = outputs.run_blocking(IoClass::Background, OutputStore::load_due_attempts).await
        {
            tracing::warn!(%error, "cannot list all output; unreadable files are not copied");
        }
        let batch = outputs.due_attempts(BATCH_ATTEMPTS_MAX);
        if batch.is_empty() {
            return BatchOutcome { has_more: outputs.has_unloaded_due_attempts(), rejected_bytes: 0 };
        }

        let mut runs: Vec<AttemptId> = batch.iter().map(|due| due.attempt).collect();
        let Ok(local) = self.local_inventory(runs.clone()).await else {
            return BatchOutcome { has_more: false, rejected_bytes: outputs.due_bytes() };
        };
        runs.truncate(local.holdings.len());
        let mut targets = self.query_targets(&members, &runs).await;
        // An inventory can cover fewer runs than were requested, so the batch ends with the shortest one.
        let count = targets.iter().map(|target| target.inventory.holdings.len()).fold(runs.len(), usize::min);

        let mut outcome =
            BatchOutcome { has_more: count < batch.len() || count == BATCH_ATTEMPTS_MAX, rejected_bytes: 0 };
        let deadline = Instant::now() + BATCH_TIME;
        for (position, (due, local)) in batch.into_iter().zip(local.holdings).take(count).enumerate() {
            if Instant::now() > deadline {
                outcome.has_more = true;
                break;
            }
            if local.has_corrupt_segments && self.repair_output(due.attempt, &targets).await {
                // The run stays due, and the next batch compares its repaired files.
                outcome.has_more = true;
                continue;
            }
            if local.is_empty() {
                outcome.has_more |= !outputs.record_holder(&due, None);
                continue;
            }

            let verified = targets.iter().find(|target| target.inventory.holdings[position].covers(&local));
            if leaving.is_some() && verified.is_some_and(|target| target.has_evicted) {
                // A removal has no later sweep to correct a stale result, so the next batch checks this run again.
                outcome.has_more = true;
                continue;
            }

            let mut holder = verified.map(|target| target.id);
            if holder.is_none() && leaving.is_none() {
                holder = due.holder.filter(|id| members.contains(id) && self.is_briefly_down(*id));
            }
            if holder.is_none() {
                holder = self.place_copy(&due, &local, position, &mut targets).await;
            }

            if holder.is_none() {
                outcome.rejected_bytes += due.usage.length;
            }
            outcome.has_more |= !outputs.record_holder(&due, holder);
        }
        outcome.has_more |= outputs.has_unloaded_due_attempts();
        outcome
    }

    /// Copies what exists so far of the open runs, without verifying the result.
    pub(crate) async fn copy_open_attempts(&self) {
        let mut runs = self.options.outputs.attempts();
        runs.retain(|(_, is_open)| *is_open);
        let Some(&(first, _)) = runs.first() else { return };

        let members = self.copy_targets(None);
        let targets = self.query_targets(&members, &[first]).await;
        for (run, _) in runs {
            for target in &targets {
                if self.send_copy(run, (target.id, &target.member)).await.is_ok() {
                    break;
                }
            }
        }
    }

    pub(crate) async fn local_inventory(&self, runs: Vec<AttemptId>) -> Result<Inventory, PeerRejection> {
        let outputs = &self.options.outputs;
        let inventory = outputs.run_blocking(IoClass::Background, move |store| Ok(store.inventory(&runs)));
        inventory.await.map_err(to_rejection)
    }

    pub(crate) async fn has_space_for_copy(&self, request: CopySpaceRequest) -> Result<bool, PeerRejection> {
        let CopySpaceRequest { run, usage } = request;
        let outputs = &self.options.outputs;
        let has_space = outputs.run_blocking(IoClass::Read, move |store| Ok(store.has_space_for(run, usage)));
        has_space.await.map_err(to_rejection)
    }

    /// Stores a piece of a second copy.
    pub(crate) async fn store_output_chunk(&self, chunk: UploadChunk) -> Result<u64, PeerRejection> {
        self.options.outputs.receive(chunk, ChunkOrigin::Member).await.map_err(to_rejection)
    }

    pub(crate) async fn set_output_timestamp(&self, timestamp: OutputTimestamp) -> Result<(), PeerRejection> {
        let OutputTimestamp { run, written_ms } = timestamp;
        let outputs = &self.options.outputs;
        let write = outputs.run_blocking(IoClass::Write, move |store| store.set_written_time(run, written_ms));
        write.await.map_err(to_rejection)
    }

    fn is_briefly_down(&self, id: u64) -> bool {
        self.reachability.downtime(id).is_some_and(|downtime| downtime < DOWNTIME_MAX)
    }

    /// Returns the members that respond. The order starts after this node's ID, which spreads copies over the cluster.
    async fn query_targets(&self, members: &BTreeSet<u64>, runs: &[AttemptId]) -> Vec<CopyTarget> {
        let mut queries = Vec::new();
        for &id in members {
            let is_avoided = members.len() > 1 && self.options.outputs.has_target_failed(id);
            let timeout = if is_avoided { FAILED_TARGET_TIMEOUT } else { REQUEST_TIMEOUT };
            queries.push(self.query_target(id, runs, timeout));
        }

        let mut targets: Vec<CopyTarget> = join_all(queries).await.into_iter().flatten().collect();
        targets.sort_by_key(|target| (target.id < self.options.id, target.id));
        targets
    }

    async fn query_target(&self, id: u64, runs: &[AttemptId], timeout: Duration) -> Option<CopyTarget> {
        let member = self.membership().membership().get_node(&id)?.clone();

        // A status request detects a frozen member sooner than the inventory, which may take seconds.
        let status_timeout = self.reachability.timeout(id, STATUS_TIMEOUT)?;
        self.call_member::<_, StatusReply>((id, &member), RpcKind::Status, &StatusRequest, status_timeout)
            .await
            .ok()?;

        let Ok(inventory) = self.fetch_inventory((id, &member), runs, timeout).await else {
            self.options.outputs.record_failed_target(id);
            return None;
        };
        (!inventory.holdings.is_empty()).then_some(CopyTarget {
            id,
            member,
            inventory,
            rejections: 0,
            has_evicted: false,
        })
    }

    async fn fetch_inventory(
        &self,
        peer: (u64, &Member),
        runs: &[AttemptId],
        timeout: Duration,
    ) -> Result<Inventory, CallError> {
        let request = InventoryRequest { runs: runs.to_vec() };
        self.call_member(peer, RpcKind::OutputInventory, &request, timeout).await
    }

    /// Copies a run to the first target that accepts it, and returns that member. `position` is its index in the batch.
    async fn place_copy(
        &self,
        due: &DueAttempt,
        local: &AttemptInventory,
        position: usize,
        targets: &mut [CopyTarget],
    ) -> Option<u64> {
        let outputs = &self.options.outputs;
        // A member that has failed is the last resort, because its disk may be hung. Otherwise, prefer a member with a
        // partial copy, which is cheaper to complete.
        let mut order: Vec<usize> = (0..targets.len()).collect();
        order.sort_by_key(|index| {
            let target = &targets[*index];
            (outputs.has_target_failed(target.id), target.inventory.holdings[position].is_empty())
        });

        for index in order {
            let target = &mut targets[index];
            if target.rejections >= REJECTIONS_MAX {
                continue;
            }

            match self.copy_and_verify(due, local, target).await {
                Ok(true) => return Some(target.id),
                // The member has no space, or its copy has a gap that appending cannot fill.
                Ok(false) => {}
                Err(error) => {
                    tracing::debug!(member = target.id, job = due.attempt.job.0, %error, "cannot copy output");
                    outputs.record_failed_target(target.id);
                    let is_rejection = matches!(error, CallError::Rejected { .. });
                    target.rejections = if is_rejection { target.rejections + 1 } else { REJECTIONS_MAX };
                }
            }
        }
        None
    }

    /// Returns whether the target has a complete copy afterward.
    async fn copy_and_verify(
        &self,
        due: &DueAttempt,
        local: &AttemptInventory,
        target: &mut CopyTarget,
    ) -> Result<bool, CallError> {
        let peer = (target.id, &target.member);
        let capacity = target.inventory.capacity;
        if !capacity.fits(due.usage) {
            let request = CopySpaceRequest { run: due.attempt, usage: due.usage };
            let has_space = capacity.has_older_than(due.usage)
                && self.call_member::<_, bool>(peer, RpcKind::OutputSpace, &request, REQUEST_TIMEOUT).await?;
            if !has_space {
                return Ok(false);
            }
            target.has_evicted = true;
        }

        self.send_copy(due.attempt, peer).await?;
        let timestamp = OutputTimestamp { run: due.attempt, written_ms: due.usage.written_ms };
        if let Err(error) = self.call_member::<_, ()>(peer, RpcKind::DateOutput, &timestamp, REQUEST_TIMEOUT).await {
            tracing::debug!(member = peer.0, %error, "cannot set the age of an output copy");
        }

        let inventory = self.fetch_inventory(peer, &[due.attempt], REQUEST_TIMEOUT).await?;
        target.inventory.capacity = inventory.capacity;
        Ok(inventory.holdings.first().is_some_and(|copy| copy.covers(local)))
    }

    async fn send_copy(&self, run: AttemptId, peer: (u64, &Member)) -> Result<(), CallError> {
        let send_chunk = |chunk: UploadChunk| async move {
            let stored = self.call_member::<_, u64>(peer, RpcKind::KeepOutput, &chunk, REQUEST_TIMEOUT).await;
            sleep(throttle_delay(chunk.bytes.len())).await;
            stored
        };

        // `send` never reports an open run as complete, so even an open run is sent as if it had ended.
        let is_open = false;
        let mut offsets = [0; 2];
        while !self.options.outputs.send((run, is_open), &mut offsets, send_chunk).await? {}
        Ok(())
    }

    /// Repairs the corrupt segments of a run from other copies. Returns whether any segment was repaired.
    async fn repair_output(&self, run: AttemptId, targets: &[CopyTarget]) -> bool {
        let segments =
            self.options.outputs.run_blocking(IoClass::Background, move |outputs| outputs.corrupt_segments(run));
        let mut is_repaired = false;
        for corrupt in segments.await.unwrap_or_default() {
            for target in targets {
                if self.repair_segment(run, &corrupt, (target.id, &target.member)).await == Some(true) {
                    tracing::info!(job = run.job.0, member = target.id, "repaired a corrupt output file from a member");
                    is_repaired = true;
                    break;
                }
            }
        }
        is_repaired
    }

    /// Returns whether the segment is intact now, or `None` if its bytes could not be fetched or written.
    async fn repair_segment(&self, run: AttemptId, corrupt: &CorruptSegment, peer: (u64, &Member)) -> Option<bool> {
        let outputs = &self.options.outputs;
        let range = corrupt.range();
        let mut from = range.start;
        while from < range.end {
            let bytes_max = REPAIR_CHUNK_BYTES.min(range.end - from) as u32;
            let request = OutputRequest { run, stream: corrupt.stream(), from, most: bytes_max };
            let chunk: Option<OutputChunk> =
                self.call_member(peer, RpcKind::Output, &request, REQUEST_TIMEOUT).await.ok()?;
            let chunk = chunk.filter(|chunk| chunk.begins == from && chunk.whole_to >= range.end)?;
            let length = chunk.bytes.len();
            if length == 0 {
                return None;
            }

            let segment = corrupt.clone();
            let write =
                outputs.run_blocking(IoClass::Write, move |store| store.overwrite(&segment, from, &chunk.bytes));
            write.await.ok()?;
            sleep(throttle_delay(length)).await;
            from += length as u64;
        }

        let segment = corrupt.clone();
        outputs.run_blocking(IoClass::Background, move |store| store.finish_repair(&segment)).await.ok()
    }
}

fn to_rejection(error: impl Display) -> PeerRejection {
    PeerRejection::Failed(error.to_string())
}

fn throttle_delay(bytes: usize) -> Duration {
    PAUSE_PER_MIB * bytes as u32 / (1 << 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_for_many_small_copies_depends_on_their_size() {
        let pause = |copies: u32, bytes| (0..copies).map(|_| throttle_delay(bytes)).sum::<Duration>();
        assert!(pause(1000, 2000) < Duration::from_millis(100));
        assert_eq!(pause(20, 1 << 20), Duration::from_secs(1));
        assert_eq!(pause(80, 1 << 18), Duration::from_secs(1));
    }
}
