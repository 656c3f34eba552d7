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
    pub(crate) async fn hash_rows(&self, question: RowHashRequest) -> Result<RowHashReply, PeerRejection> {
        let RowHashRequest { mark, from, version, agreed } = question;
        let marked = self.replica.rows_at_mark().filter(|(index, _)| *index == mark && version == VERSION);
        let Some((_, pinned)) = marked else { return Err(PeerRejection::Failed("it has no such rows".to_owned())) };
        let slice = from.number();
        let hashing = self.blocking.spawn_blocking(move || range_hash::hash_range(&pinned, &from)).await;
        let hashed = hashing.map_err(|error| PeerRejection::Failed(error.to_string()))?;
        let (hash, next) = hashed.map_err(|error| {
            self.stop.set(FatalError::from_storage_error(&error));
            PeerRejection::Failed(error.to_string())
        })?;
        self.rows.send_replace(Some(RangeHashStatus { index: mark, slice, hash }));
        if agreed.is_some_and(|agreed| agreed != hash) {
            self.stop.set(FatalError::Diverged { index: mark });
        }
        Ok(RowHashReply { hash, next })
    }

    /// Compares one slice. Returns the start of the next slice, or `None` if no comparison was possible.
    pub(crate) async fn compare_rows(self: &Arc<Self>, from: RangeStart) -> Option<RangeStart> {
        let (mark, _) = self.replica.rows_at_mark()?;
        let question = RowHashRequest { mark, from, version: VERSION.to_owned(), agreed: None };
        let answers = self.collect_row_hashes(&question).await;
        let own = answers.get(&self.options.id).filter(|_| answers.len() > 1)?.clone();
        let hashes: Vec<u128> = answers.values().map(|reply| reply.hash).collect();
        let agreeing = |hash: u128| hashes.iter().filter(|other| **other == hash).count();
        let most = answers.values().find(|reply| agreeing(reply.hash) * 2 > hashes.len());
        match most {
            Some(most) if agreeing(most.hash) == hashes.len() => {}
            Some(most) => {
                tracing::error!(mark, hashes = ?answers, "a member's rows differ from the majority's");
                self.collect_row_hashes(&RowHashRequest { agreed: Some(most.hash), ..question }).await;
            }
            None => tracing::error!(mark, hashes = ?answers, "the members' rows differ and no majority agrees"),
        }
        Some(most.cloned().unwrap_or(own).next)
    }

    async fn collect_row_hashes(&self, question: &RowHashRequest) -> BTreeMap<u64, RowHashReply> {
        let membership = self.membership();
        let asking = membership.membership().nodes().map(|(&id, member)| async move {
            let reply = match id == self.options.id {
                true => self.hash_rows(question.clone()).await.ok(),
                // Members that lag or run another version are skipped.
                false => self.call_member((id, member), RpcKind::Rows, question, TIMEOUT).await.ok(),
            };
            Some((id, reply?))
        });
        join_all(asking).await.into_iter().flatten().collect()
    }
}
