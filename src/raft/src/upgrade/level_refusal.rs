//! Explains why a feature is not available yet, if the reason can be a pinned feature level.

use raftq_types::refusal::{ALL_MEMBERS_UPGRADED, Refusal, StateCause, needs_upgrade_message};

use crate::node_core::NodeCore;

impl NodeCore {
    pub(crate) fn explain_level_refusal(&self, refusal: Refusal) -> Refusal {
        let Refusal::State(StateCause::NeedsUpgrade { feature }) = &refusal else { return refusal };
        let active = self.replica.summary().feature_level;
        let condition = match self.level_pin().filter(|pin| pin.max <= active) {
            Some(pin) => {
                let nodes: Vec<String> = pin.nodes.iter().map(|id| format!("node {id}")).collect();
                let unpinned = format!(
                    "the feature level is no longer pinned at {active}; remove feature_level_max from {}",
                    nodes.join(" and ")
                );
                match pin.possible {
                    Some(possible) if possible <= active => format!("{ALL_MEMBERS_UPGRADED} and {unpinned}"),
                    Some(_) | None => unpinned,
                }
            }
            None if self.own_leadership().is_some() => ALL_MEMBERS_UPGRADED.to_owned(),
            // Only the leader knows the pins of other members.
            None => format!("{ALL_MEMBERS_UPGRADED} and none of them has pinned the level with feature_level_max"),
        };

        // The typed cause has no field for the condition.
        Refusal::Busy { message: needs_upgrade_message(feature, &condition).into() }
    }
}
