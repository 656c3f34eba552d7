//! One module for each subcommand.

pub mod auth;
pub mod beanstalkd;
pub mod bench;
pub mod certs;
pub mod cluster;
pub mod drain;
mod evict_worker;
pub mod generated;
pub mod inspect;
pub mod list;
pub mod logs;
pub mod modify;
pub mod node;
pub mod pool;
pub mod priority;
pub mod queues;
pub mod rerun;
pub mod runners;
pub mod schedule;
pub mod show;
pub mod stats;
pub mod status;
pub mod submit;
pub mod token;
pub mod wait;
pub mod watch;
pub mod worker;
