//! One module for each subcommand, or for a family of subcommands. These modules do not import each other.

pub mod auth;
#[cfg(feature = "server")]
pub mod beanstalkd;
pub mod bench;
pub mod certs;
pub mod cluster;
pub mod drain;
pub mod failures;
pub mod generated;
pub mod groups;
pub mod inspect;
#[cfg(feature = "server")]
pub mod join;
pub mod list;
pub mod login;
pub mod logs;
pub mod modify;
#[cfg(feature = "server")]
pub mod node;
pub mod pool;
pub mod queues;
#[cfg(feature = "server")]
pub mod relay;
pub mod rerun;
pub mod result;
pub mod results;
#[cfg(feature = "server")]
pub mod runners;
pub mod schedule;
pub mod show;
pub mod show_entry;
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
pub use crate::client_only::{beanstalkd, join, node, relay, runners, worker};
