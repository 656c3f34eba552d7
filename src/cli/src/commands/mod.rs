//! One module for each subcommand.

pub mod auth;
#[cfg(feature = "server")]
pub mod beanstalkd;
pub mod bench;
pub mod certs;
#[cfg(not(feature = "server"))]
mod client_only;
pub mod cluster;
pub mod drain;
mod evict_worker;
pub mod failures;
pub mod generated;
pub mod groups;
pub mod inspect;
pub mod list;
pub mod logs;
pub mod modify;
#[cfg(feature = "server")]
pub mod node;
pub mod pause_worker;
pub mod pool;
pub mod priority;
pub mod queues;
pub mod rerun;
pub mod results;
#[cfg(feature = "server")]
pub mod runners;
pub mod schedule;
pub mod show;
pub mod signal;
pub mod stats;
pub mod status;
pub mod submit;
pub mod token;
pub mod wait;
pub mod watch;
#[cfg(feature = "server")]
pub mod worker;

#[cfg(not(feature = "server"))]
pub use client_only::{beanstalkd, node, runners, worker};
