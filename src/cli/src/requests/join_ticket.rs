//! The token in a join command: an API token with a join purpose, and the fingerprint of the cluster's CA.
//!
//! ```text
//!   node-<SHA-256 of the CA certificate>-raftq_k3f9x2ab_<secret>
//! ```
//!
//! The first word only tells `raftq join` what to set up. The cluster decides what the token permits.

use std::{str::FromStr, time::Duration};

use raftq_api::endpoints::{CreateJoinToken, MachineKind, NewJoinToken};
use raftq_client::Client;
use raftq_common::{tls::CaFingerprint, token::Secret};
use tokio::time::Instant;

use super::credentials::digest_of;
use crate::error::CliError;

pub const LIFETIME_DEFAULT: &str = "1h";

pub struct JoinTicket {
    pub kind: MachineKind,
    pub ca: CaFingerprint,
    pub secret: Secret,
}

impl FromStr for JoinTicket {
    type Err = CliError;

    /// The error never quotes the text, which may contain a secret.
    fn from_str(text: &str) -> Result<Self, CliError> {
        let invalid = || CliError::usage("invalid join token; copy the whole output of `raftq cluster join-command`");
        let [kind, ca, secret] = text.trim().split('-').collect::<Vec<_>>()[..] else { return Err(invalid()) };
        let kind = [MachineKind::Node, MachineKind::Worker].into_iter().find(|known| kind_name(*known) == kind);
        Ok(Self {
            kind: kind.ok_or_else(invalid)?,
            ca: ca.parse().map_err(|()| invalid())?,
            secret: Secret::parse(secret).map_err(|_| invalid())?,
        })
    }
}

/// Creates a join token, and returns the command that uses it.
pub async fn create_join_command(
    client: &Client,
    kind: MachineKind,
    lifetime: Duration,
    deadline: Instant,
) -> Result<String, CliError> {
    create_join_command_for_queues(client, kind, &[], lifetime, deadline).await
}

/// Like [`create_join_command`], but restricts the workers to `queues`, unless that list is empty.
pub async fn create_join_command_for_queues(
    client: &Client,
    kind: MachineKind,
    queues: &[String],
    lifetime: Duration,
    deadline: Instant,
) -> Result<String, CliError> {
    let queues = queues.iter().map(|queue| queue.as_str().into()).collect();
    let secret = Secret::draw();
    let lifetime_ms = u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX);
    let request = NewJoinToken { token: digest_of(&secret), kind, lifetime_ms, queues };
    let target = client.endpoint(CreateJoinToken).body(&request).deadline(deadline).send().await?;
    let mut servers = target.servers.join(",");
    // A shell would treat the brackets of an IPv6 address as a pattern.
    if servers.contains('[') {
        servers = format!("'{servers}'");
    }
    Ok(format!("raftq join {servers} {}-{}-{}", kind_name(kind), target.ca_sha256, secret.reveal()))
}

fn kind_name(kind: MachineKind) -> &'static str {
    match kind {
        MachineKind::Node => "node",
        MachineKind::Worker => "worker",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_damaged_ticket_fails_without_quoting_it() {
        let secret = Secret::draw();
        let whole = format!("worker-{}-{}", "0f".repeat(32), secret.reveal());
        assert_eq!(whole.parse::<JoinTicket>().ok().map(|ticket| ticket.kind), Some(MachineKind::Worker));
        for damaged in [&whole[1..], &whole[..whole.len() - 1], &whole.replacen("0f", "", 1), secret.reveal(), ""] {
            let error = damaged.parse::<JoinTicket>().err().unwrap().to_string();
            assert!(!error.contains(secret.id()), "{error}");
        }
    }
}
