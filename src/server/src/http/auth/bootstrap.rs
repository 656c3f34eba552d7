//! Access control for a node whose cluster does not exist yet or has only just been initialized.
//!
//! No tokens exist at that point, and any client that can reach a node can run commands there. The initial access mode
//! therefore depends on how the cluster is exposed:
//!
//! | Reachable from other machines | Initialized or restored | Initial access |
//! |---|---|---|
//! | no, or `insecure` is set | by any client | open |
//! | yes, without TLS | on a founding member's machine, with `--insecure` (`src/raft/src/membership/insecure_guard.rs`) | open |
//! | yes, and both ports require TLS | on a founding member's machine | tokens (`src/server/src/leader/initial_settings.rs`) |
//!
//! In the last case, tokens are required before any client is served. Each of these modules has a separate part of the
//! configuration. A single value would not work, because TLS can be reloaded, so Raft checks the ports again when the
//! cluster is initialized.

use std::sync::atomic::{AtomicBool, Ordering};

use raftq_core::rows::has_initial_settings;

use super::Need;
use crate::http::{HttpState, conn::disconnect::Caller, error::Failure, request::headers::Context};

/// The routes that create a cluster.
const FORMING: [&str; 3] = ["/v1/cluster/init", "/v1/cluster/restore", "/v1/cluster/recover"];

/// The configuration that controls cluster initialization.
#[derive(Clone, Debug, Default)]
pub struct Beginning {
    /// Only a client on the machine of a founding member can initialize the cluster.
    pub is_formed_here: bool,
    /// The addresses of the founding members.
    pub founders: Vec<String>,
    /// The cluster requires tokens before serving any client.
    pub requires_tokens: bool,
}

#[derive(Debug)]
pub struct Founding {
    beginning: Beginning,
    /// Set once the cluster has initial settings, which are never removed. By then the authentication mode has been
    /// decided.
    is_over: AtomicBool,
}

impl Founding {
    pub fn new(beginning: Beginning) -> Self {
        let is_over = !beginning.is_formed_here && !beginning.requires_tokens;
        Self { beginning, is_over: AtomicBool::new(is_over) }
    }

    pub fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }
}

impl HttpState {
    /// Rejects a request to initialize the cluster from a machine that does not host a founding member.
    pub async fn check_forming(&self, context: &Context, caller: &Caller) -> Result<(), Failure> {
        let Beginning { is_formed_here, founders, .. } = &self.founding.beginning;
        if !is_formed_here || !is_forming(context) || self.has_settings() || caller.is_on_this_machine() {
            return Ok(());
        }
        let address = caller.visitor().and_then(|visitor| visitor.address());
        for founder in founders {
            // The client may be on one member's machine and connect to another member.
            let mut found = tokio::net::lookup_host(founder).await.into_iter().flatten();
            if found.any(|found| Some(found.ip().to_canonical()) == address) {
                return Ok(());
            }
        }
        Err(Failure::new("forbidden", FORM_IT_THERE))
    }

    /// Rejects requests that are not allowed while the cluster is being initialized.
    pub fn check_founding(&self, context: &Context, need: Need) -> Result<(), Failure> {
        let has_settings = self.node.look(|reading| {
            let has_settings = has_initial_settings(&**reading.rows());
            if has_settings {
                // Authorize the request against the cluster's initial tokens.
                self.door.refresh(reading.state());
            }
            has_settings
        });
        let requires_tokens = self.founding.beginning.requires_tokens;
        match need {
            _ if has_settings => self.founding.is_over.store(true, Ordering::Relaxed),
            Need::Nothing | Need::AnyToken => {}
            _ if is_forming(context) => {}
            _ if requires_tokens && self.node.cluster().is_some() => return Err(Failure::new("no_leader", TOO_EARLY)),
            _ if requires_tokens => return Err(self.no_leader()),
            Need::Act(_) => {}
        }
        Ok(())
    }
}

fn is_forming(context: &Context) -> bool {
    FORMING.contains(&context.path.split('?').next().unwrap_or_default())
}

const FORM_IT_THERE: &str = "other machines reach this node, so its cluster is formed or restored only from the \
                             machine of one of its nodes: give the same command there, or set insecure = true on them";
const TOO_EARLY: &str =
    "the cluster was formed a moment ago, and will ask for tokens before it does anything; ask again";
