//! Notes about who can control a node. They describe the setup instead of a fault, so they do not affect its health.

use raftq_api::NoticeView;
use raftq_common::tls::{PortTlsMode, TlsPorts};
use raftq_types::access::AuthMode;

const PEER_PORT_OPEN: &str = "Tokens do not protect the peer port, which does not require TLS. Other machines that can \
    reach that port, and the users that local_users admits, can control the cluster. Set up TLS with `raftq certs`.";

pub fn security_notes(auth: AuthMode, ports: &TlsPorts) -> Vec<NoticeView> {
    if auth != AuthMode::Require || ports.peer.mode() == PortTlsMode::Require {
        return Vec::new();
    }
    vec![NoticeView { code: "tokens_without_peer_tls".into(), message: PEER_PORT_OPEN.to_owned() }]
}
