//! Routes for probes, statistics and events.

pub mod events;
pub mod failures;
pub mod health;
pub mod probes;
pub mod stats;
