//! The methods of [`Node`] that concern the feature level.

use raftq_types::{feature_level::FeatureLevel, refusal::Refusal};
use tokio::time::Instant;

use super::Node;
use crate::leadership::read_index::ReadError;

impl Node {
    /// The active feature level on this node.
    pub fn feature_level(&self) -> FeatureLevel {
        self.core.replica.summary().feature_level
    }

    /// Whether the active level is at least [`FeatureLevel::OLDEST_SERVED`].
    pub fn is_serving(&self) -> bool {
        self.core.is_serving()
    }

    /// Waits briefly for a served level, if the leader is about to raise it.
    ///
    /// # Errors
    /// Returns [`ReadError::NoLeader`] if the level is still too old. [`Self::problem`] then has the reason.
    pub async fn wait_until_serving(&self, deadline: Instant) -> Result<(), ReadError> {
        self.core.wait_until_serving(deadline).await
    }

    /// Names the pin, if any, in a rejection that a check of the feature level has returned.
    pub fn explain_level_refusal(&self, refusal: Refusal) -> Refusal {
        self.core.explain_level_refusal(refusal)
    }
}
