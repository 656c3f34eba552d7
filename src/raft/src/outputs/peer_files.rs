//! Checks whether files exist on the machines of other members.

use std::time::Duration;

use futures::{StreamExt, stream::FuturesUnordered};
use raftq_types::feature_level::FeatureLevel;

use crate::{
    node_core::NodeCore,
    rpc::message::{HasFile, Topic},
};

/// A member that does not respond within this time is assumed not to have the file.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);

impl NodeCore {
    /// Whether another member's machine has one of these files or directories.
    pub(crate) async fn is_on_another_machine(&self, paths: Vec<String>) -> bool {
        if paths.is_empty() || self.replica.summary().feature_level < FeatureLevel(7) {
            return false;
        }
        let (membership, question) = (self.membership(), HasFile { paths });
        let others = membership.membership().nodes().filter(|(id, _)| **id != self.options.id);
        let asking =
            others.map(|(id, member)| self.ask::<_, bool>((*id, member), Topic::HasFile, &question, ASK_TIMEOUT));
        let mut answers: FuturesUnordered<_> = asking.collect();
        while let Some(answer) = answers.next().await {
            if let Ok(true) = answer {
                return true;
            }
        }
        false
    }
}
