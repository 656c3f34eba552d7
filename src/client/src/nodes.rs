//! Chooses the node to contact. The client stays with the last leader or responsive node until it fails, then tries the
//! next.

use std::{collections::BTreeSet, time::Duration};

use raftq_common::{net::Authority, sync::Mutex};
use tokio::time::Instant;

use super::ClientError;

/// The maximum number of known nodes, including leaders learned from redirects. A cluster has at most seven members,
/// and a misbehaving server must not make the list grow without bound.
const KNOWN_MAX: usize = 32;

/// How long the client avoids an unreachable leader that other nodes keep redirecting to.
const UNREACHABLE_COOLDOWN: Duration = Duration::from_secs(30);

pub(super) struct NodeSelector {
    /// Held for a few instructions, never across an await.
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// How many nodes at the start of `known` the user configured.
    configured_count: usize,
    known: Vec<Authority>,
    /// The position of the preferred node in `known`.
    preferred: usize,
    /// Nodes that have responded at least once.
    reached: BTreeSet<Authority>,
    /// When the first failed attempt since the last successful call began.
    unserved_since: Option<Instant>,
    /// Why the latest attempt failed.
    outage_cause: String,
    /// The latest valid list of members in a response header.
    member_list: Option<String>,
    /// The client is for one specific node, and ignores those lists.
    is_pinned: bool,
    /// The redirect target that this client could not reach, and when it tried.
    out_of_reach: Option<(Authority, Instant)>,
}

impl NodeSelector {
    pub fn new(servers: &[String]) -> Result<Self, ClientError> {
        let mut known = Vec::new();
        for server in servers.iter().flat_map(|list| list.split(',')).filter(|server| !server.trim().is_empty()) {
            let authority = Authority::parse(server)
                .ok_or_else(|| ClientError::Usage(format!("invalid server address '{server}': expected host:port")))?;
            if !known.contains(&authority) {
                known.push(authority);
            }
        }
        if known.is_empty() {
            return Err(ClientError::Usage("no server is named; give --server host:port or set RAFTQ_SERVER".into()));
        }

        let inner = Inner { configured_count: known.len(), known, ..Inner::default() };
        Ok(Self { inner: Mutex::new(inner) })
    }

    pub fn current(&self) -> Authority {
        let inner = self.inner.lock();
        inner.known[inner.preferred].clone()
    }

    /// Returns a node other than `node`, rotating with `turn`.
    pub fn other_than(&self, node: &Authority, turn: usize) -> Option<Authority> {
        let inner = self.inner.lock();
        let others: Vec<&Authority> = inner.known.iter().filter(|known| *known != node).collect();
        others.get(turn % others.len().max(1)).map(|other| (*other).clone())
    }

    pub fn count(&self) -> usize {
        self.inner.lock().known.len()
    }

    pub fn configured_list(&self) -> String {
        let inner = self.inner.lock();
        let addresses: Vec<String> = inner.known[..inner.configured_count].iter().map(ToString::to_string).collect();
        addresses.join(", ")
    }

    pub fn configured(&self) -> Vec<Authority> {
        let inner = self.inner.lock();
        inner.known[..inner.configured_count].to_vec()
    }

    pub fn ever_reached(&self) -> bool {
        !self.inner.lock().reached.is_empty()
    }

    pub fn mark_reached(&self, node: &Authority) {
        let mut inner = self.inner.lock();
        if !inner.reached.contains(node) {
            inner.reached.insert(node.clone());
        }
    }

    /// Records that `node` served or rejected a request.
    pub fn mark_served(&self, node: &Authority) {
        self.mark_reached(node);
        self.inner.lock().unserved_since = None;
    }

    pub fn unserved_since(&self) -> Option<Instant> {
        self.inner.lock().unserved_since
    }

    pub fn explain_outage(&self, cause: String) {
        self.inner.lock().outage_cause = cause;
    }

    pub fn outage_cause(&self) -> String {
        self.inner.lock().outage_cause.clone()
    }

    /// Records that the leader from a redirect was unreachable.
    pub fn mark_unreachable(&self, leader: &Authority) {
        self.inner.lock().out_of_reach = Some((leader.clone(), Instant::now()));
    }

    /// Returns whether this leader was recently unreachable.
    pub fn is_unreachable(&self, leader: &Authority) -> bool {
        let known = self.inner.lock().out_of_reach.clone();
        known.is_some_and(|(known, tried)| known == *leader && tried.elapsed() < UNREACHABLE_COOLDOWN)
    }

    /// Makes `leader` the preferred node.
    pub fn prefer(&self, leader: Authority) {
        let mut inner = self.inner.lock();
        if let Some(position) = inner.known.iter().position(|known| *known == leader) {
            inner.preferred = position;
        } else if inner.known.len() < KNOWN_MAX {
            inner.known.push(leader);
            inner.preferred = inner.known.len() - 1;
        }
    }

    /// Records that `node` failed to serve a request. `has_responded` is whether it responded at all. If `node` is
    /// still preferred, the next node in the list replaces it.
    pub fn avoid(&self, node: &Authority, has_responded: bool) {
        if has_responded {
            self.mark_reached(node);
        }
        let mut inner = self.inner.lock();
        inner.unserved_since.get_or_insert_with(Instant::now);
        if inner.known[inner.preferred] == *node {
            inner.preferred = (inner.preferred + 1) % inner.known.len();
        }
    }

    /// All known nodes, the preferred one first.
    pub fn known(&self) -> Vec<Authority> {
        let inner = self.inner.lock();
        let (before, from) = inner.known.split_at(inner.preferred);
        from.iter().chain(before).cloned().collect()
    }

    pub fn pin(&self) {
        self.inner.lock().is_pinned = true;
    }

    pub fn is_pinned(&self) -> bool {
        self.inner.lock().is_pinned
    }

    /// Returns whether the cluster lists its members in its responses.
    pub fn has_member_list(&self) -> bool {
        self.inner.lock().member_list.is_some()
    }

    /// Sets the members from a response header, unless it is malformed. Returns whether the list is new.
    pub fn set_member_list(&self, list: &str) -> bool {
        let mut inner = self.inner.lock();
        if inner.is_pinned || inner.member_list.as_deref() == Some(list) {
            return false;
        }
        let Some(members) = list.split(',').map(parse_member).collect::<Option<Vec<_>>>() else { return false };
        inner.member_list = Some(list.to_owned());
        inner.set_members(members);
        true
    }

    /// Sets the members of the cluster. Learned nodes that are no longer members are forgotten.
    pub fn set_members(&self, members: Vec<Authority>) {
        self.inner.lock().set_members(members);
    }
}

impl Inner {
    fn set_members(&mut self, members: Vec<Authority>) {
        let current = self.known[self.preferred].clone();
        self.known.truncate(self.configured_count);
        for node in std::iter::once(current.clone()).chain(members).take(KNOWN_MAX) {
            if !self.known.contains(&node) {
                self.known.push(node);
            }
        }
        self.preferred = self.known.iter().position(|known| *known == current).unwrap_or(0);
    }
}

/// Accepts only `host:port`, so that a response can never direct the client to a local socket.
fn parse_member(text: &str) -> Option<Authority> {
    let is_valid_in_uri = text.trim().parse::<hyper::http::uri::Authority>().is_ok();
    Authority::parse(text).filter(|member| is_valid_in_uri && !member.is_socket())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authority_parsing_accepts_only_valid_forms() {
        for (text, expect) in [
            ("127.0.0.1:7401", Some("127.0.0.1:7401")),
            (" http://node1:7401/ ", Some("node1:7401")),
            ("https://node1:7401", Some("node1:7401")),
            ("http://[::1]:7401/v1/jobs", Some("[::1]:7401")),
            ("node1", None),
            ("node1:port", None),
            (":7401", None),
            ("user@node1:7401", None),
            ("node1:0", None),
        ] {
            assert_eq!(Authority::parse(text).map(|a| a.to_string()).as_deref(), expect, "{text}");
        }
    }

    #[test]
    fn failure_advances_to_next_node_only_once() {
        let nodes = NodeSelector::new(&["a:1,b:2".into(), "c:3".into(), "a:1".into()]).unwrap();
        let first = nodes.current();

        nodes.avoid(&first, false);
        nodes.avoid(&first, false);
        assert_eq!(nodes.current().to_string(), "b:2");

        nodes.prefer(Authority::parse("d:4").unwrap());
        assert_eq!(nodes.current().to_string(), "d:4");

        nodes.avoid(&nodes.current(), false);
        assert_eq!(nodes.current().to_string(), "a:1");
        assert_eq!(nodes.configured_list(), "a:1, b:2, c:3");
    }

    #[test]
    fn new_members_replace_previously_discovered_members() {
        let parse = |text: &str| Authority::parse(text).unwrap();
        let nodes = NodeSelector::new(&["a:1,b:2".into()]).unwrap();
        let known = |nodes: &NodeSelector| nodes.known().iter().map(ToString::to_string).collect::<Vec<_>>().join(",");

        nodes.set_members(vec![parse("b:2"), parse("c:3"), parse("d:4")]);
        assert_eq!(known(&nodes), "a:1,b:2,c:3,d:4");

        nodes.prefer(parse("d:4"));
        nodes.set_members(vec![parse("d:4"), parse("e:5")]);
        assert_eq!(known(&nodes), "d:4,e:5,a:1,b:2");

        nodes.set_members(vec![parse("e:5")]);
        assert_eq!(known(&nodes), "d:4,e:5,a:1,b:2", "the one that answers stays");
        assert_eq!(nodes.configured_list(), "a:1, b:2");
    }

    #[test]
    fn set_member_list_ignores_malformed_lists_and_pinned_clients() {
        let nodes = NodeSelector::new(&["a:1".into()]).unwrap();
        assert!(nodes.set_member_list("b:2,c:3"));
        assert!(nodes.set_member_list("c:3, d:4"));
        for list in ["c:3, d:4", "", "e:5,f", "unix:socket", "https://e:5", "e<:5"] {
            assert!(!nodes.set_member_list(list), "{list}");
        }
        nodes.pin();
        assert!(!nodes.set_member_list("e:5"));
        assert_eq!(nodes.known().iter().map(ToString::to_string).collect::<Vec<_>>(), ["a:1", "c:3", "d:4"]);
    }

    #[test]
    fn outage_lasts_from_first_failure_until_success() {
        let nodes = NodeSelector::new(&["a:1,b:2".into()]).unwrap();
        assert_eq!(nodes.unserved_since(), None);

        nodes.avoid(&nodes.current(), false);
        let since = nodes.unserved_since();
        assert!(since.is_some());

        nodes.avoid(&nodes.current(), true);
        nodes.mark_reached(&nodes.current());
        assert_eq!(nodes.unserved_since(), since, "an excuse is an answer, and serves nobody");

        nodes.mark_served(&nodes.current());
        assert_eq!(nodes.unserved_since(), None);
    }
}
