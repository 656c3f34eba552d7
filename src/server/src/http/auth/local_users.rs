//! Rejects requests from local users that the node does not admit.
//!
//! The user is identified once per connection, but every request is checked, because an administrator can stop
//! requiring tokens while the connection is open.

use raftq_api::{
    ErrorBody,
    endpoints::{Endpoint, IsAlive, IsReady},
};
use raftq_common::net::local_users::LocalUsers;
use raftq_core::rows::has_initial_settings;
use raftq_types::{access::AuthMode, error_code::ErrorCode};

use super::bootstrap::is_bootstrap_route;
use crate::http::{HttpState, conn::client_connection::ClientConnection, error::ApiError};

/// Supervisors and load balancers run as other users, and these routes reveal only whether the node is ready.
pub const PROBE_ROUTES: [&str; 2] = [IsAlive::ROUTE.path, IsReady::ROUTE.path];

impl HttpState {
    /// Checks the client of a request that is not protected by a required token.
    pub fn check_local_user(&self, client: Option<&ClientConnection>, target: &str) -> Result<(), ApiError> {
        let Some(rejection) = client.and_then(ClientConnection::local_rejection) else { return Ok(()) };
        let hint = match &self.local_users {
            Some(LocalUsers::Group(name)) => format!(
                "add the user to the group {name} (sudo usermod -aG {name} USER), or set local_users = \"everyone\" on \
                 the node"
            ),
            _ => "restart the node with --local-users group:NAME or --local-users everyone (local_users in its \
                  configuration file)"
                .to_owned(),
        };
        let message = format!(
            "this node is private: {rejection}. To share it, {hint}, or require tokens with `raftq auth require`. \
             Admitted users can run commands as the node's user"
        );

        // A final rejection would stop the workers of a cluster that is being restored or joined.
        if !is_bootstrap_route(target) && self.may_start_requiring_tokens() {
            let problem = format!("this node has no cluster yet. Unless that cluster requires tokens, {message}");
            let error = ErrorBody::new(ErrorCode::NoLeader.as_str(), problem.clone()).with("problem", problem);
            return Err(ApiError::Http(error));
        }
        Err(ApiError::Http(ErrorBody::new(ErrorCode::Forbidden.as_str(), message).with("reason", "local_user")))
    }

    /// Returns whether the node has no cluster yet, or has just received one that requires tokens.
    fn may_start_requiring_tokens(&self) -> bool {
        let known_mode = self.authenticator.access().mode;
        self.node.with_state(|reading| {
            let is_outdated = known_mode != AuthMode::Require && reading.state().access().mode == AuthMode::Require;
            is_outdated || !has_initial_settings(&**reading.rows())
        })
    }
}
