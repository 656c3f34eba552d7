//! Lets a member forward a request from its admin socket, whose client has no token that another node could check.
//!
//! The member obtains a ticket through the receiver's peer port, and presents it at the client port. That grants
//! nothing new, because a member can already propose any command. A ticket works once, because the client port can be
//! plaintext.

use std::{collections::HashMap, time::Duration};

use raftq_common::sync::Mutex;
use tokio::time::Instant;

use crate::{
    node_core::NodeCore,
    rpc::message::{PeerRejection, RpcKind},
};

const LIFETIME: Duration = Duration::from_secs(30);
/// A member redeems its ticket immediately, so only the tickets of failed connections accumulate.
const TICKETS_MAX: usize = 10_000;

/// The unused tickets, and when each was issued.
#[derive(Default)]
pub struct AdminTickets(Mutex<HashMap<String, Instant>>);

impl AdminTickets {
    /// Returns whether the ticket was valid.
    pub fn redeem(&self, ticket: &str) -> bool {
        self.0.lock().remove(ticket).is_some_and(|issued_at| issued_at.elapsed() < LIFETIME)
    }

    fn issue(&self) -> Option<String> {
        let mut tickets = self.0.lock();
        tickets.retain(|_, issued_at| issued_at.elapsed() < LIFETIME);
        if tickets.len() >= TICKETS_MAX {
            return None;
        }

        let ticket = format!("{:032x}", rand::random::<u128>());
        tickets.insert(ticket.clone(), Instant::now());
        Some(ticket)
    }
}

impl NodeCore {
    pub(crate) async fn request_admin_ticket(&self, member: u64) -> Option<String> {
        self.call_briefly(member, RpcKind::AdminTicket, &()).await
    }

    pub(crate) fn issue_admin_ticket(&self, sender: u64) -> Result<String, PeerRejection> {
        if self.membership().membership().get_node(&sender).is_none() {
            return Err(PeerRejection::Failed("the sender is not a member".to_owned()));
        }
        self.admin_tickets.issue().ok_or_else(|| PeerRejection::Failed("it has too many unused tickets".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn redeem_unknown_used_or_expired_ticket_fails() {
        let tickets = AdminTickets::default();
        let used = tickets.issue().unwrap();
        let expired = tickets.issue().unwrap();

        assert!(!tickets.redeem(""));
        assert!(tickets.redeem(&used));
        assert!(!tickets.redeem(&used));

        tokio::time::advance(LIFETIME).await;
        assert!(!tickets.redeem(&expired));
    }
}
