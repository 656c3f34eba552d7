//! Listeners and per-connection state.

pub mod admin_socket;
pub mod client_connection;
pub mod disconnect;
pub mod drain_body;
mod http1_stream;
pub mod listener;
mod self_wake;
mod tls_required;
