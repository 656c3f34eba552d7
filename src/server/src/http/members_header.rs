//! The response header `raftq-members`, from which long-lived clients learn the addresses of new members.

use std::sync::RwLock;

use axum::{
    http::{HeaderName, HeaderValue, header::Entry},
    response::Response,
};
use raftq_raft::Node;

static MEMBERS: HeaderName = HeaderName::from_static("raftq-members");

/// Caches the header's value, which changes only with the membership.
#[derive(Default)]
pub struct MembersHeader(RwLock<CachedMembers>);

#[derive(Default)]
struct CachedMembers {
    addresses: Vec<String>,
    /// `None` while the node belongs to no cluster.
    value: Option<HeaderValue>,
}

impl MembersHeader {
    /// Keeps the header of a forwarded response, because the leader's membership is the newest.
    pub fn add_to(&self, node: &Node, response: &mut Response) {
        if let Entry::Vacant(place) = response.headers_mut().entry(&MEMBERS)
            && let Some(value) = self.current(node)
        {
            place.insert(value);
        }
    }

    fn current(&self, node: &Node) -> Option<HeaderValue> {
        let cached = self.0.read().expect("no holder of this lock panics");
        let Some(addresses) = node.changed_member_addresses(&cached.addresses) else { return cached.value.clone() };
        drop(cached);
        let value = HeaderValue::try_from(addresses.join(",")).ok().filter(|value| !value.is_empty());
        *self.0.write().expect("no holder of this lock panics") = CachedMembers { addresses, value: value.clone() };
        value
    }
}
