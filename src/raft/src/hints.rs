//! Advice that several errors share.

pub(crate) const REPLACE_HINT: &str = "To replace this node, move its data directory aside and run the output of `raftq \
    cluster join-command` here; a manual setup uses `raftq cluster replace` (docs/operations/membership.md, `Replace a node`)";
pub(crate) const REJOIN_HINT: &str = "To add this machine again, move its data directory aside and run the output of `raftq \
    cluster join-command` here; a manual setup uses `raftq cluster add`";
