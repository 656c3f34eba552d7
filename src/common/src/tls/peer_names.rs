//! The name that identifies a node in its peer certificate, such as `n3.peer.prod.raftq.internal`.
//!
//! The name contains the node's ID instead of an address, because addresses change. If certificates from another PKI
//! use different names, the operator configures a pattern such as `node-{id}.raftq.example`.

use std::fmt;

const ID_PLACEHOLDER: &str = "{id}";

/// A name pattern, stored as the text before and after the ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerNamePattern {
    before: String,
    behind: String,
}

impl PeerNamePattern {
    /// The names in certificates of `raftq certs`, for a cluster of this name.
    pub fn for_cluster(cluster: &str) -> Self {
        Self { before: "n".to_owned(), behind: format!(".{}", domain(cluster)) }
    }

    /// Parses a pattern. Returns `None` unless `{id}` appears exactly once and is not adjacent to a digit.
    pub fn parse(pattern: &str) -> Option<Self> {
        let (before, behind) = pattern.split_once(ID_PLACEHOLDER)?;
        let is_clear = !behind.contains(ID_PLACEHOLDER)
            && !before.ends_with(|last: char| last.is_ascii_digit())
            && !behind.starts_with(|first: char| first.is_ascii_digit());
        is_clear.then(|| Self { before: before.to_ascii_lowercase(), behind: behind.to_ascii_lowercase() })
    }

    /// Infers the node ID and the pattern from a name of the form `n3.DOMAIN`.
    pub fn infer(name: &str) -> Option<(u64, Self)> {
        let (first, _) = name.split_once('.')?;
        let id = first.strip_prefix(['n', 'N'])?;
        let names = Self::parse(&name.replacen(id, ID_PLACEHOLDER, 1)).filter(|_| !id.is_empty())?;
        Some((names.id(name)?, names))
    }

    pub fn name(&self, id: u64) -> String {
        format!("{}{id}{}", self.before, self.behind)
    }

    /// The id in a name. `None` if it does not follow the pattern.
    pub fn id(&self, name: &str) -> Option<u64> {
        let name = name.to_ascii_lowercase();
        let id = name.strip_prefix(&self.before)?.strip_suffix(&self.behind)?.parse().ok()?;
        // Accept only the canonical form of each ID.
        (self.name(id) == name).then_some(id)
    }

    pub fn find_id(&self, names: &[String]) -> Option<u64> {
        names.iter().find_map(|name| self.id(name))
    }
}

impl fmt::Display for PeerNamePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{ID_PLACEHOLDER}{}", self.before, self.behind)
    }
}

/// The domain of a cluster's peer certificates. `internal` is reserved for private use, so the name cannot be
/// registered.
pub fn domain(cluster: &str) -> String {
    format!("peer.{cluster}.raftq.internal")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_names_contain_node_id() {
        let names = PeerNamePattern::for_cluster("prod");
        assert_eq!(names.name(3), "n3.peer.prod.raftq.internal");
        assert_eq!(PeerNamePattern::infer("n3.peer.prod.raftq.internal"), Some((3, names.clone())));
        assert_eq!(names.id("N12.peer.PROD.raftq.internal"), Some(12));
        for other in
            ["n03.peer.prod.raftq.internal", "n+3.peer.prod.raftq.internal", "n3.peer.test.raftq.internal", "n3"]
        {
            assert_eq!(names.id(other), None, "{other}");
        }
        for other in ["node.example", "n.example", "n3", "nx3.example"] {
            assert_eq!(PeerNamePattern::infer(other), None, "{other}");
        }
    }

    #[test]
    fn pattern_requires_one_unambiguous_id_placeholder() {
        let names = PeerNamePattern::parse("raftq-{id}.example").unwrap();
        assert_eq!(names.id("raftq-7.example"), Some(7));
        assert_eq!(names.to_string(), "raftq-{id}.example");
        for pattern in ["raftq.example", "{id}.{id}.example", "rack1{id}.example", "n{id}0.example"] {
            assert_eq!(PeerNamePattern::parse(pattern), None, "{pattern}");
        }
    }
}
