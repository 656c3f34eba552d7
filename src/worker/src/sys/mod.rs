//! Access to users, processes, cgroups and memory through the operating system.

pub(crate) mod blocking;
pub(crate) mod capacity;
pub(crate) mod cgroup;
mod cgroup_limits;
pub mod inherited_signals;
pub(crate) mod meminfo;
pub(crate) mod memory_pressure;
pub(crate) mod process_tree;
pub(crate) mod procfs;
pub(crate) mod user;
