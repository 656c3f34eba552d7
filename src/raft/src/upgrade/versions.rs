//! Records in the log whether all members run the same version. Only then can they skip the part of an entry that
//! causes a panic ([`crate::state::panic_recovery`]).

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;

use crate::{
    node_core::NodeCore,
    rpc::message::{RpcKind, StatusReply, VersionRequest},
};

const REQUEST_TIMEOUT: Duration = Duration::from_millis(800);

/// What is known of a member's version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VersionMatch {
    Same,
    Different,
    Unknown,
}

impl NodeCore {
    /// Queries the members in `replies` and returns the value to record, or `None` if the log is up to date. The value
    /// is the version that all members run, or `None` if their versions differ.
    pub(crate) async fn version_to_record(&self, replies: &BTreeMap<u64, StatusReply>) -> Option<Option<Box<str>>> {
        let membership = self.membership();
        let others = membership.membership().nodes().filter(|(id, _)| **id != self.options.id);
        let calls = others.map(|(&id, member)| async move {
            if !replies.contains_key(&id) {
                return VersionMatch::Unknown;
            }
            let response = self.call_member((id, member), RpcKind::Version, &VersionRequest, REQUEST_TIMEOUT).await;
            match response.map(|version: Box<str>| version == self.options.raft.program.version) {
                Ok(true) => VersionMatch::Same,
                Ok(false) => VersionMatch::Different,
                Err(_) => VersionMatch::Unknown,
            }
        });
        let versions = join_all(calls).await;

        let own_version = &self.options.raft.program.version;
        let logged_version = self.replica.common_version();
        let common =
            is_version_common(&versions, logged_version.as_ref() == Some(own_version)).then(|| own_version.clone());
        (common != logged_version).then_some(common)
    }
}

/// Whether all members run this node's version. An unreachable member is assumed to run it if all members did before.
fn is_version_common(others: &[VersionMatch], was_common: bool) -> bool {
    let is_known = !others.contains(&VersionMatch::Unknown);
    !others.contains(&VersionMatch::Different) && (is_known || was_common)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unresponsive_member_uses_last_known_version() {
        use VersionMatch::{Different, Same, Unknown};
        for (others, was_common, expected) in [
            (&[][..], false, true),
            (&[Same, Same], false, true),
            (&[Same, Unknown], false, false),
            (&[Same, Unknown], true, true),
            (&[Different, Unknown], true, false),
            (&[Same, Different], true, false),
        ] {
            assert_eq!(is_version_common(others, was_common), expected, "{others:?}, {was_common}");
        }
    }
}
