//! Who may ask a node while its cluster does not exist yet, or was formed a moment ago.
//!
//! There are no tokens then, and whoever reaches a node can run commands there. So a cluster begins as it is reached:
//!
//! | other machines reach it | it is formed or restored | it begins |
//! |---|---|---|
//! | no, or `insecure` is set | by anybody | open |
//! | yes, without TLS | on the machine of a founding member, with `--insecure` (`src/raft/cluster/exposure.rs`) | open |
//! | yes, and both ports require TLS | on the machine of a founding member | with tokens, before it serves anybody (`src/leader/initial_settings.rs`) |
//!
//! Each of these places has its own part of the configuration, and not all of it in one value: TLS can be reloaded, so
//! Raft looks at the ports again when the cluster is formed.

use std::sync::atomic::{AtomicBool, Ordering};

use super::{HttpState, access::Need, context::Context, disconnect::Caller, failure::Failure};
use crate::queue::rows::has_initial_settings;

/// The calls that make a cluster.
const FORMING: [&str; 3] = ["/v1/cluster/init", "/v1/cluster/restore", "/v1/cluster/recover"];

/// What the configuration says of that.
#[derive(Clone, Debug, Default)]
pub struct Beginning {
    /// Only somebody on the machine of a founding member may form the cluster.
    pub is_formed_here: bool,
    /// The addresses of the founding members.
    pub founders: Vec<String>,
    /// The cluster requires tokens before it serves anybody.
    pub requires_tokens: bool,
}

#[derive(Debug)]
pub struct Founding {
    beginning: Beginning,
    /// The cluster has its initial settings, and never loses them. Whether it requires tokens was decided before.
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
    /// Refuses to form a cluster for somebody on a machine that is no node of it.
    pub async fn check_forming(&self, context: &Context, caller: &Caller) -> Result<(), Failure> {
        let Beginning { is_formed_here, founders, .. } = &self.founding.beginning;
        if !is_formed_here || !is_forming(context) || self.has_settings() || caller.is_on_this_machine() {
            return Ok(());
        }
        let address = caller.visitor().and_then(|visitor| visitor.address());
        for founder in founders {
            // The client may have asked another node than its own.
            let mut found = tokio::net::lookup_host(founder).await.into_iter().flatten();
            if found.any(|found| Some(found.ip().to_canonical()) == address) {
                return Ok(());
            }
        }
        Err(Failure::new("forbidden", FORM_IT_THERE))
    }

    /// Refuses what must not be asked of a cluster that is being formed.
    pub fn check_founding(&self, context: &Context, need: Need) -> Result<(), Failure> {
        let has_settings = self.node.look(|reading| {
            let has_settings = has_initial_settings(&**reading.rows());
            if has_settings {
                // The request is judged by the tokens that the cluster begins with.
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
