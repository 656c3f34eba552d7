//! Routes for probes, health, statistics, failures and events.

pub mod activity;
pub mod events;
pub mod failures;
pub mod groups;
pub mod health;
pub mod probes;
pub mod stats;
