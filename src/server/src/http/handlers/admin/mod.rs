//! Routes that administer the cluster.

pub mod applications;
pub mod backfill;
pub mod backup;
pub mod ca;
pub mod cluster;
mod handover;
pub mod join;
pub mod limits;
pub mod policy;
pub mod recover;
pub mod schedules;
pub mod settings;
pub mod test_clock;
mod token_usage;
pub mod tokens;
