//! Compares the members' rows one slice at a time (docs/about/guarantees.md, P9). The leader requests the hash of the
//! same slice from every member. A member whose rows differ from the majority stops, just as it does for a differing
//! state hash.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;

use crate::{
    fatal::FatalError,
    node_core::NodeCore,
    rpc::message::{PeerRejection, RowHashReply, RowHashRequest, RpcKind},
    state::range_hash::{self, RangeStart},
    status::RangeHashStatus,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const TIMEOUT: Duration = Duration::from_secs(1);

impl NodeCore {
    /// Hashes a slice for the leader.
    pub(crate) async fn hash_rows(&self, request: RowHashRequest) -> Result<RowHashReply, PeerRejection> {
        let RowHashRequest { mark, from, version, agreed } = request;
        let marked = self.replica.rows_at_mark().filter(|marked| marked.index == mark && version == VERSION);
        let Some(marked) = marked else { return Err(PeerRejection::Failed("it has no such rows".to_owned())) };

        let slice = from.number();
        let hashing = self.blocking.spawn_blocking(move || range_hash::hash_range(&marked.rows, &from)).await;
        let hashed = hashing.map_err(|error| PeerRejection::Failed(error.to_string()))?;
        let (hash, next) = hashed.map_err(|error| {
            self.fatal_error.set(FatalError::from_storage_error(&error));
            PeerRejection::Failed(error.to_string())
        })?;

        self.range_hash.send_replace(Some(RangeHashStatus { index: mark, slice, hash }));
        if agreed.is_some_and(|agreed| agreed != hash) {
            self.fatal_error.set(FatalError::Diverged { index: mark });
        }
        Ok(RowHashReply { hash, next })
    }

    /// Compares one slice. Returns the start of the next slice, or `None` if no comparison was possible.
    pub(crate) async fn compare_rows(self: &Arc<Self>, from: RangeStart) -> Option<RangeStart> {
        let mark = self.replica.rows_at_mark()?.index;
        let request = RowHashRequest { mark, from, version: VERSION.to_owned(), agreed: None };
        let replies = self.collect_row_hashes(&request).await;
        let own_reply = replies.get(&self.options.id).filter(|_| replies.len() > 1)?.clone();

        let hashes: Vec<u128> = replies.values().map(|reply| reply.hash).collect();
        let agreeing = |hash: u128| hashes.iter().filter(|other| **other == hash).count();
        let majority = replies.values().find(|reply| agreeing(reply.hash) * 2 > hashes.len());
        match majority {
            Some(majority) if agreeing(majority.hash) == hashes.len() => {}
            Some(majority) => {
                tracing::error!(mark, hashes = ?replies, "a member's rows differ from the majority's");
                // The second request carries the majority's hash, which makes the members that differ stop.
                self.collect_row_hashes(&RowHashRequest { agreed: Some(majority.hash), ..request }).await;
            }
            None => tracing::error!(mark, hashes = ?replies, "the members' rows differ and no majority agrees"),
        }
        Some(majority.cloned().unwrap_or(own_reply).next)
    }

    async fn collect_row_hashes(&self, request: &RowHashRequest) -> BTreeMap<u64, RowHashReply> {
        let membership = self.membership();
        let calls = membership.membership().nodes().map(|(&id, member)| async move {
            let reply = if id == self.options.id {
                self.hash_rows(request.clone()).await.ok()
            } else {
                // Members that lag or run another version are skipped.
                self.call_member((id, member), RpcKind::Rows, request, TIMEOUT).await.ok()
            };
            Some((id, reply?))
        });
        join_all(calls).await.into_iter().flatten().collect()
    }
}
