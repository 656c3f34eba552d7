//! Compares the members' rows one slice at a time (docs/guarantees.md, P9). The leader requests the hash of the same
//! slice from every member. A member whose rows differ from the majority stops, just as it does for a differing state
//! hash.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;

use crate::{
    fatal::StopReason,
    node_core::NodeCore,
    rpc::message::{PeerRefusal, RowsQuestion, RowsReply, Topic},
    state::range_hash::{self, Place},
    status::SliceStatus,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const TIMEOUT: Duration = Duration::from_secs(1);

impl NodeCore {
    /// Hashes a slice for the leader.
    pub(crate) async fn hash_rows(&self, question: RowsQuestion) -> Result<RowsReply, PeerRefusal> {
        let RowsQuestion { mark, from, version, agreed } = question;
        let marked = self.replica.marked().filter(|(index, _)| *index == mark && version == VERSION);
        let Some((_, pinned)) = marked else { return Err(PeerRefusal::Failed("it has no such rows".to_owned())) };
        let slice = from.number();
        let hashing = tokio::task::spawn_blocking(move || range_hash::hash(&pinned, &from)).await;
        let hashed = hashing.map_err(|error| PeerRefusal::Failed(error.to_string()))?;
        let (hash, next) = hashed.map_err(|error| {
            self.stop.because(StopReason::of(&error));
            PeerRefusal::Failed(error.to_string())
        })?;
        self.rows.send_replace(Some(SliceStatus { index: mark, slice, hash }));
        if agreed.is_some_and(|agreed| agreed != hash) {
            self.stop.because(StopReason::Diverged { index: mark });
        }
        Ok(RowsReply { hash, next })
    }

    /// Compares one slice. Returns the start of the next slice, or `None` if no comparison was possible.
    pub(crate) async fn compare_rows(self: &Arc<Self>, from: Place) -> Option<Place> {
        let (mark, _) = self.replica.marked()?;
        let question = RowsQuestion { mark, from, version: VERSION.to_owned(), agreed: None };
        let answers = self.rows_of_all(&question).await;
        let own = answers.get(&self.options.id).filter(|_| answers.len() > 1)?.clone();
        let hashes: Vec<u128> = answers.values().map(|reply| reply.hash).collect();
        let agreeing = |hash: u128| hashes.iter().filter(|other| **other == hash).count();
        let most = answers.values().find(|reply| agreeing(reply.hash) * 2 > hashes.len());
        match most {
            Some(most) if agreeing(most.hash) == hashes.len() => {}
            Some(most) => {
                tracing::error!(mark, hashes = ?answers, "the rows of a member differ from most others'");
                self.rows_of_all(&RowsQuestion { agreed: Some(most.hash), ..question }).await;
            }
            None => tracing::error!(mark, hashes = ?answers, "the members' rows differ and no majority agrees"),
        }
        Some(most.cloned().unwrap_or(own).next)
    }

    async fn rows_of_all(&self, question: &RowsQuestion) -> BTreeMap<u64, RowsReply> {
        let membership = self.membership();
        let asking = membership.membership().nodes().map(|(&id, member)| async move {
            let reply = match id == self.options.id {
                true => self.hash_rows(question.clone()).await.ok(),
                // Members that lag or run another version are skipped.
                false => self.ask((id, member), Topic::Rows, question, TIMEOUT).await.ok(),
            };
            Some((id, reply?))
        });
        join_all(asking).await.into_iter().flatten().collect()
    }
}
