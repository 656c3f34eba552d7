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

use raftq_api::endpoints::{Endpoint, InitCluster, Recover, Restore, ShowCluster};
use raftq_core::rows::has_initial_settings;
use raftq_types::error_code::ErrorCode;

use super::Permission;
use crate::http::{HttpState, conn::disconnect::DisconnectWatcher, error::ApiError, request::headers::RequestOptions};

/// The routes that create a cluster.
const BOOTSTRAP_ROUTES: [&str; 3] = [InitCluster::ROUTE.path, Restore::ROUTE.path, Recover::ROUTE.path];

/// The configuration that controls cluster initialization.
#[derive(Clone, Debug, Default)]
pub struct BootstrapConfig {
    /// Only a client on the machine of a founding member can initialize the cluster.
    pub is_formed_here: bool,
    /// The addresses of the founding members.
    pub founders: Vec<String>,
    /// The cluster requires tokens before serving any client.
    pub requires_tokens: bool,
}

#[derive(Debug)]
pub struct BootstrapGate {
    config: BootstrapConfig,
    /// Set once the cluster has initial settings, which are never removed. By then the authentication mode has been
    /// decided.
    is_over: AtomicBool,
}

impl BootstrapGate {
    pub fn new(config: BootstrapConfig) -> Self {
        let is_over = !config.is_formed_here && !config.requires_tokens;
        Self { config, is_over: AtomicBool::new(is_over) }
    }

    pub fn is_complete(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }
}

impl HttpState {
    /// Rejects a request to initialize the cluster from a machine that does not host a founding member.
    pub async fn check_init_origin(
        &self,
        context: &RequestOptions,
        caller: &DisconnectWatcher,
    ) -> Result<(), ApiError> {
        let BootstrapConfig { is_formed_here, founders, .. } = &self.founding.config;
        if !is_formed_here || !is_bootstrap_route(&context.path) || self.has_settings() || caller.is_local() {
            return Ok(());
        }
        let address = caller.connection().and_then(|connection| connection.address());
        for founder in founders {
            // The client may be on one member's machine and connect to another member.
            let mut found = tokio::net::lookup_host(founder).await.into_iter().flatten();
            if found.any(|found| Some(found.ip().to_canonical()) == address) {
                return Ok(());
            }
        }
        Err(ApiError::new(ErrorCode::Forbidden, INIT_LOCALLY_MESSAGE))
    }

    /// Rejects requests that are not allowed while the cluster is being initialized.
    pub fn check_bootstrap_gate(&self, context: &RequestOptions, permission: Permission) -> Result<(), ApiError> {
        let has_settings = self.node.with_state(|reading| {
            let has_settings = has_initial_settings(&**reading.rows());
            if has_settings {
                // Authorize the request against the cluster's initial tokens.
                self.authenticator.refresh(reading.state());
            }
            has_settings
        });

        let requires_tokens = self.founding.config.requires_tokens;
        match permission {
            _ if has_settings => self.founding.is_over.store(true, Ordering::Relaxed),
            Permission::Public => {}
            // This node knows no tokens yet, and would take a valid one for none. Only its status does not depend on that.
            Permission::AnyToken
                if context.credentials.secret().is_none() || path(&context.path) == ShowCluster::ROUTE.path => {}
            _ if is_bootstrap_route(&context.path) => {}
            _ if requires_tokens && self.node.cluster().is_some() => {
                return Err(ApiError::new(ErrorCode::NoLeader, NOT_READY_MESSAGE));
            }
            _ if requires_tokens => return Err(self.no_leader_error()),
            Permission::AnyToken | Permission::Action(_) => {}
        }
        Ok(())
    }
}

/// Returns whether this request target creates a cluster.
pub(super) fn is_bootstrap_route(target: &str) -> bool {
    BOOTSTRAP_ROUTES.contains(&path(target))
}

fn path(target: &str) -> &str {
    target.split('?').next().unwrap_or_default()
}

const INIT_LOCALLY_MESSAGE: &str = "cannot initialize or restore the cluster remotely, because other machines can reach this node; run the same \
     command on the machine of one of the nodes, or set insecure = true on the nodes";
const NOT_READY_MESSAGE: &str = "this node is still catching up, or its cluster was just initialized; retry";
