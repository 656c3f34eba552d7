//! Notes about who can control a node. They describe the setup instead of a fault, so they do not affect its health.

use raftq_api::NoticeView;
use raftq_common::{
    net::local_users::LocalUsers,
    tls::{PortTlsMode, TlsPorts},
};
use raftq_types::access::AuthMode;

/// `local_users` is `None` if the node has no such setting. An operator who has chosen `everyone` gets no note.
pub fn security_notes(auth: AuthMode, local_users: Option<&LocalUsers>, ports: &TlsPorts) -> Vec<NoticeView> {
    let note = |code: &str, message: &str| vec![NoticeView { code: code.into(), message: message.to_owned() }];
    match auth {
        AuthMode::Require if ports.peer.mode() == PortTlsMode::Require => Vec::new(),
        AuthMode::Require => note(
            "tokens_without_peer_tls",
            "Tokens do not protect the peer port, which does not require TLS. Other machines that can reach that port, \
             and the users that local_users admits, can control the cluster. Set up TLS with `raftq certs`.",
        ),
        _ if local_users.is_none() => note(
            "open_to_local_users",
            "Every user of a node's machine can control the cluster and run commands. Set local_users (--local-users) \
             to owner or group:NAME, or to everyone to hide this note.",
        ),
        _ => Vec::new(),
    }
}
