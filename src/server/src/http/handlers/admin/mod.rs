//! Routes that administer the cluster.

pub mod backup;
pub mod cluster;
pub mod limits;
pub mod policy;
pub mod recover;
pub mod schedules;
pub mod settings;
mod token_usage;
pub mod tokens;
