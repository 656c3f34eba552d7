//! TLS and tokens.

mod company_certificate;
mod credentials;
mod deployment;
mod insecure;
mod job_credentials;
mod joined_workers;
mod joining;
mod local_users;
mod renewal;
mod restarts;
mod rotation;
mod setup_settings;
mod tls;
mod tls_and_tokens;
mod token_commands;
mod tokens;
