//! Finds command output in the cluster. Nothing records which member has an attempt's files, so a node checks its own
//! store first and then queries the other members.

use std::{cmp::Reverse, collections::BTreeSet, sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use raftq_output::{AttemptId, Inventory, IoClass, OutputChunk, OutputStore, Stream};
use tokio::time::timeout;

use crate::{
    node_core::NodeCore,
    rpc::message::{InventoryRequest, OutputRequest, PeerRejection, RpcKind},
};

/// Long enough for one piece on a slow link or a busy disk.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for another member to report what it has.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// The largest piece. It is held in memory, here and on the member that stores it.
pub const CHUNK_BYTES_MAX: usize = 1 << 20;

/// Where a stream is stored, according to the members that responded.
#[derive(Clone, Debug, Default)]
pub struct OutputLocation {
    /// The member with the best copy.
    pub node: Option<u64>,
    /// The range that this member has, without its bytes.
    pub best_chunk: Option<OutputChunk>,
    /// Members that did not respond and may have more.
    pub unasked: BTreeSet<u64>,
}

/// The output on all members.
pub struct ClusterOutputs(Arc<NodeCore>);

/// A member did not report what it has.
struct NoResponse;

impl ClusterOutputs {
    pub(crate) fn new(core: Arc<NodeCore>) -> Self {
        Self(core)
    }

    /// The store of this node.
    pub fn local_store(&self) -> &Arc<OutputStore> {
        &self.0.options.outputs
    }

    /// Finds the member that has the most of a stream from offset `from`. If the length `total` is known, the search
    /// stops at the first member that has all remaining bytes.
    pub async fn find(&self, run: AttemptId, stream: Stream, from: u64, total: Option<u64>) -> OutputLocation {
        self.0.find_output(run, stream, from, total).await
    }

    /// Reads a piece from member `node`. Returns `None` if that member has nothing or does not respond.
    pub async fn read(
        &self,
        node: u64,
        run: AttemptId,
        stream: Stream,
        from: u64,
        bytes_max: u32,
    ) -> Option<OutputChunk> {
        let request = OutputRequest { run, stream, from, most: bytes_max };
        self.0.fetch_output(node, request, READ_TIMEOUT).await.ok()?
    }

    /// The members that can store second copies.
    pub fn other_members(&self) -> BTreeSet<u64> {
        self.0.copy_targets(None)
    }

    /// Verifies or creates the second copies of one batch of due runs. Returns whether more runs are due.
    pub async fn replicate(&self) -> bool {
        let _replicating = self.local_store().replication_lock().lock().await;
        self.0.replicate_batch(None).await.has_more
    }
}

impl OutputLocation {
    /// Keeps the better of the current copy and the one that member `id` reported.
    fn consider(&mut self, id: u64, response: Result<Option<OutputChunk>, NoResponse>, from: u64) {
        match response {
            Ok(Some(chunk))
                if self.best_chunk.as_ref().is_none_or(|best_chunk| rank(&chunk, from) > rank(best_chunk, from)) =>
            {
                self.node = Some(id);
                self.best_chunk = Some(chunk);
            }
            Ok(_) => {}
            Err(NoResponse) => {
                self.unasked.insert(id);
            }
        }
    }

    /// Whether no other member can have a better copy. An open copy without the next byte is not enough, because its
    /// worker may have switched to another member.
    fn is_sufficient(&self, from: u64, total: Option<u64>) -> bool {
        let Some(chunk) = self.best_chunk.as_ref().filter(|chunk| chunk.begins <= from) else { return false };
        (chunk.is_open && chunk.whole_to > from) || total.is_some_and(|total| chunk.whole_to >= total)
    }
}

impl NodeCore {
    pub(crate) async fn read_local_output(&self, request: OutputRequest) -> Result<Option<OutputChunk>, PeerRejection> {
        let OutputRequest { run, stream, from, most } = request;
        let bytes_max = (most as usize).min(CHUNK_BYTES_MAX);
        let read_task =
            self.options.outputs.run_blocking(IoClass::Read, move |store| store.read(run, stream, from, bytes_max));
        read_task.await.map_err(|error| PeerRejection::Failed(error.to_string()))
    }

    async fn find_output(&self, run: AttemptId, stream: Stream, from: u64, total: Option<u64>) -> OutputLocation {
        let outputs = &self.options.outputs;
        // A read of zero bytes returns only the range that a member stores.
        let request = OutputRequest { run, stream, from, most: 0 };

        let mut location = OutputLocation::default();
        let (own_id, own_response) = self.query_output(self.options.id, request).await;
        location.consider(own_id, own_response, from);

        // No other member can have more if the command is running on this machine. If a worker is uploading the output
        // instead, a recent comparison with the other members is trusted until it expires.
        let is_upload_current = total.is_none() && location.best_chunk.is_some() && outputs.was_recently_compared(run);
        if location.is_sufficient(from, total) || outputs.is_local(run) || is_upload_current {
            return location;
        }

        let mut lookups: FuturesUnordered<_> =
            self.copy_targets(None).into_iter().map(|id| self.query_output(id, request)).collect();
        while let Some((id, response)) = lookups.next().await {
            location.consider(id, response, from);
            if location.is_sufficient(from, total) {
                return location;
            }
        }

        if location.node == Some(own_id) {
            outputs.mark_compared(run);
        }

        let reaches_end =
            location.best_chunk.as_ref().zip(total).is_some_and(|(best_chunk, total)| best_chunk.end >= total);
        if let Some(holder) = location.node
            && reaches_end
            && !location.unasked.is_empty()
            && self.has_only_trim_gap(holder, run, stream).await
        {
            // The stream limit dropped the missing part, so the unreachable members do not have it either.
            location.unasked.clear();
        }
        location
    }

    /// Queries a member for its range, unless it is known to be unreachable. This node is treated as unreachable while
    /// its disk hangs.
    async fn query_output(&self, id: u64, request: OutputRequest) -> (u64, Result<Option<OutputChunk>, NoResponse>) {
        let usual_limit = if id == self.options.id { READ_TIMEOUT } else { LOOKUP_TIMEOUT };
        match self.reachability.timeout(id, usual_limit) {
            Some(time_limit) => (id, self.fetch_output(id, request, time_limit).await),
            None => (id, Err(NoResponse)),
        }
    }

    async fn fetch_output(
        &self,
        id: u64,
        request: OutputRequest,
        time_limit: Duration,
    ) -> Result<Option<OutputChunk>, NoResponse> {
        let response = if id == self.options.id {
            let Ok(response) = timeout(time_limit, self.read_local_output(request)).await else {
                self.reachability.record_timeout(id);
                return Err(NoResponse);
            };
            self.reachability.record_response(id);
            response.map_err(|error| error.to_string())
        } else {
            let membership = self.membership();
            let member = membership.membership().get_node(&id).ok_or(NoResponse)?;
            self.call_member((id, member), RpcKind::Output, &request, time_limit)
                .await
                .map_err(|error| error.to_string())
        };

        response.map_err(|error| {
            tracing::debug!(member = id, %error, "cannot read output from a member");
            NoResponse
        })
    }

    /// Whether the only gap in a member's copy is the middle that the stream limit dropped.
    async fn has_only_trim_gap(&self, id: u64, run: AttemptId, stream: Stream) -> bool {
        let request = InventoryRequest { runs: vec![run] };
        let inventory: Option<Inventory> = if id == self.options.id {
            timeout(LOOKUP_TIMEOUT, self.local_inventory(request.runs)).await.ok().and_then(Result::ok)
        } else {
            let membership = self.membership();
            let Some(member) = membership.membership().get_node(&id) else { return false };
            self.call_member((id, member), RpcKind::OutputInventory, &request, LOOKUP_TIMEOUT).await.ok()
        };
        inventory.is_some_and(|inventory| inventory.holdings.iter().any(|holding| holding.stream(stream).is_trimmed))
    }
}

/// The better copy has the earliest bytes at or after `from`. Among equals, the longer one is better.
fn rank(chunk: &OutputChunk, from: u64) -> (Option<Reverse<u64>>, u64, u64) {
    ((chunk.whole_to > from).then_some(Reverse(chunk.begins)), chunk.whole_to, chunk.end)
}
