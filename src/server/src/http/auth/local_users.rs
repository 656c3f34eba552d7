//! Rejects requests from local users that the node does not admit.
//!
//! The user is identified once per connection, but every request is checked, because an administrator can stop
//! requiring tokens while the connection is open.

use raftq_api::{
    ErrorBody,
    endpoints::{Endpoint, IsAlive, IsReady},
};
use raftq_common::net::local_users::LocalUsers;
use raftq_types::error_code::ErrorCode;

use crate::http::{HttpState, conn::client_connection::ClientConnection, error::ApiError};

/// Supervisors and load balancers run as other users, and these routes reveal only whether the node is ready.
pub const PROBE_ROUTES: [&str; 2] = [IsAlive::ROUTE.path, IsReady::ROUTE.path];

impl HttpState {
    /// Checks the client of a request that is not protected by a required token.
    pub fn check_local_user(&self, client: Option<&ClientConnection>) -> Result<(), ApiError> {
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
        Err(ApiError::Http(ErrorBody::new(ErrorCode::Forbidden.as_str(), message).with("reason", "local_user")))
    }
}
