//! TLS and tokens.

mod insecure;
mod local_users;
mod restarts;
mod rotation;
mod tls;
mod tls_and_tokens;
mod token_commands;
mod tokens;
