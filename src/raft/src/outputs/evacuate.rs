//! Copies command output off a member before that member is removed or replaced.
//!
//! ```text
//!   leader ──► all members: node 3 goes ──► what would then be on one member only? ──► copy it to another
//! ```
//!
//! The departing member (node 3) copies the output that only it has, and the leader waits for the result. The remaining
//! members copy the output that they share with node 3. The leader does not wait for them, because they can continue
//! afterward.

use std::time::Duration;

use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::{Instant, sleep, timeout_at};

use crate::{
    membership::error::{MembershipError, MembershipResult},
    node_core::NodeCore,
    rpc::{
        message::{RemovalNotice, RpcKind, UnreplicatedOutputs},
        pool::CallError,
    },
};

/// The retry delay when no member accepts a copy. A member may still be starting.
const COPY_RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long the leader waits for a response after the member's time for copying has expired.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

impl NodeCore {
    /// Tells the members to copy the output that would be lost with member `leaving`, within half of the remaining
    /// time. Returns a warning for the operator if output is left behind.
    ///
    /// # Errors
    /// The time was too short. A retry resumes where this call stopped.
    pub(crate) async fn evacuate_outputs(&self, leaving: u64, deadline: Instant) -> MembershipResult<Option<String>> {
        if !self.is_responsive(leaving).await {
            return Ok(Some(unreplicated_output_warning(leaving, "is not responding")));
        }

        let time_limit = deadline.saturating_duration_since(Instant::now()) / 2;
        let notice = RemovalNotice { leaving, within_ms: time_limit.as_millis() as u64 };
        let membership = self.membership();
        let calls = membership.membership().nodes().map(|(&id, member)| async move {
            // Skip a frozen member, which would only delay the removal.
            if !self.is_responsive(id).await {
                return (id, None);
            }
            let copied = if id == self.options.id {
                Ok(self.evacuate_local_outputs(notice).await)
            } else {
                self.call_member((id, member), RpcKind::Departure, &notice, time_limit + RESPONSE_TIMEOUT).await
            };
            (id, Some(copied))
        });

        // Only the departing member's response counts. The others can continue after the removal.
        let mut responses: FuturesUnordered<_> = calls.collect();
        let copied = loop {
            match responses.next().await {
                Some((id, _)) if id != leaving => {}
                result => break result.and_then(|(_, copied)| copied),
            }
        };

        let reason = match copied {
            Some(Ok(UnreplicatedOutputs { bytes: 0, .. })) => return Ok(None),
            Some(Ok(UnreplicatedOutputs { bytes, is_refused: false })) => {
                return Err(MembershipError::UnreplicatedOutputs { id: leaving, mb: bytes.div_ceil(1 << 20) });
            }
            Some(Ok(_)) => "found no other node with enough space",
            Some(Err(CallError::Timeout { .. })) => {
                return Err(MembershipError::Deadline("the node did not copy its output"));
            }
            Some(Err(_)) | None => "is not responding",
        };
        Ok(Some(unreplicated_output_warning(leaving, reason)))
    }

    /// Verifies that every output here also has a copy on a member other than `leaving`, and creates the missing
    /// copies.
    pub(crate) async fn evacuate_local_outputs(
        &self,
        RemovalNotice { leaving, within_ms }: RemovalNotice,
    ) -> UnreplicatedOutputs {
        let outputs = &self.options.outputs;
        let deadline = Instant::now() + Duration::from_millis(within_ms);
        if self.copy_targets(Some(leaving)).is_empty() {
            return UnreplicatedOutputs::default();
        }

        // Zero bytes would tell the leader that everything was copied.
        let unfinished = || UnreplicatedOutputs { bytes: outputs.due_bytes().max(1), is_refused: false };
        let Ok(_replicating) = timeout_at(deadline, outputs.replication_lock().lock()).await else {
            return unfinished();
        };

        let now_ms = self.options.clock.wall_ms();
        let Ok(scanned) = timeout_at(deadline, outputs.begin_audit(leaving, now_ms)).await else {
            return unfinished();
        };
        if let Err(error) = scanned {
            tracing::warn!(%error, "cannot list all output; unreadable files are not copied");
        }

        let Some(bytes) = self.copy_until_deadline(leaving, deadline).await else { return unfinished() };
        outputs.end_audit();
        if leaving == self.options.id {
            // These streams are cut short in any case, so the removal does not depend on them.
            _ = timeout_at(deadline, self.copy_open_attempts()).await;
        }
        UnreplicatedOutputs { bytes, is_refused: bytes > 0 }
    }

    /// Returns how many bytes no member accepts, or `None` if the time ran out while copying.
    async fn copy_until_deadline(&self, leaving: u64, deadline: Instant) -> Option<u64> {
        let outputs = &self.options.outputs;
        let mut rejected = 0;
        loop {
            outputs.recheck_unreplicated(&self.copy_targets(Some(leaving)));
            match timeout_at(deadline, self.copy_due_runs(leaving)).await {
                Ok(bytes) if bytes == 0 || Instant::now() + COPY_RETRY_DELAY >= deadline => return Some(bytes),
                Ok(bytes) => rejected = bytes,
                // A retry that is cut off keeps the previous result, unless it has made progress.
                Err(_) => {
                    outputs.recheck_unreplicated(&self.copy_targets(Some(leaving)));
                    return (rejected > 0 && outputs.due_bytes() >= rejected).then_some(rejected);
                }
            }
            sleep(COPY_RETRY_DELAY).await;
        }
    }

    /// Returns how many bytes no member accepted.
    async fn copy_due_runs(&self, leaving: u64) -> u64 {
        let mut rejected = 0;
        loop {
            let outcome = self.replicate_batch(Some(leaving)).await;
            rejected += outcome.rejected_bytes;
            if !outcome.has_more {
                return rejected;
            }
        }
    }
}

fn unreplicated_output_warning(id: u64, reason: &str) -> String {
    format!(
        "job output that only node {id} has was not copied, because the node {reason}; to preserve the output, copy \
         `output` from its data directory into the data directory of another node"
    )
}
