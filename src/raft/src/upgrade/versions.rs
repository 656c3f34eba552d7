//! Records in the log whether all members run the same version. Only then can they skip the part of an entry that
//! causes a panic ([`crate::state::panic_recovery`]).

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use raftq_types::feature_level::FeatureLevel;

use crate::{
    node_core::NodeCore,
    rpc::{
        message::{StatusReply, Topic, VersionQuestion},
        pool::CallError,
    },
};

const ASK_TIMEOUT: Duration = Duration::from_millis(800);

/// What is known of a member's version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    Same,
    Other,
    Unknown,
}

impl NodeCore {
    /// Queries the members in `replies` and returns the value to record, or `None` if the log is up to date. The value
    /// is the version that all members run, or `None` if their versions differ.
    pub(crate) async fn version_to_note(&self, replies: &BTreeMap<u64, StatusReply>) -> Option<Option<Box<str>>> {
        if self.replica.summary().feature_level < FeatureLevel(6) {
            return None;
        }
        let membership = self.membership();
        let others = membership.membership().nodes().filter(|(id, _)| **id != self.options.id);
        let asking = others.map(|(&id, member)| async move {
            if !replies.contains_key(&id) {
                return Version::Unknown;
            }
            let asked = self.ask((id, member), Topic::Version, &VersionQuestion, ASK_TIMEOUT).await;
            match asked.map(|version: Box<str>| version == self.options.raft.program.version) {
                Ok(true) => Version::Same,
                // An older version rejects the request.
                Ok(false) | Err(CallError::Refused { .. }) => Version::Other,
                Err(_) => Version::Unknown,
            }
        });
        let versions = join_all(asking).await;
        let (own, noted) = (&self.options.raft.program.version, self.replica.common_version());
        let common = common(&versions, noted.as_ref() == Some(own)).then(|| own.clone());
        (common != noted).then_some(common)
    }
}

/// Whether all members run this node's version. An unreachable member is assumed to run it if all members did before.
fn common(others: &[Version], all_did: bool) -> bool {
    let is_known = !others.contains(&Version::Unknown);
    !others.contains(&Version::Other) && (is_known || all_did)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_member_counts_as_it_was_last_known() {
        use Version::{Other, Same, Unknown};
        for (others, all_did, expected) in [
            (&[][..], false, true),
            (&[Same, Same], false, true),
            (&[Same, Unknown], false, false),
            (&[Same, Unknown], true, true),
            (&[Other, Unknown], true, false),
            (&[Same, Other], true, false),
        ] {
            assert_eq!(common(others, all_did), expected, "{others:?}, {all_did}");
        }
    }
}
