//! Access to users, processes, cgroups and memory through the operating system.

pub mod blocking;
pub mod capacity;
pub mod cgroup;
mod cgroup_limits;
pub mod inherited_signals;
pub mod meminfo;
pub mod memory_pressure;
pub mod process_tree;
pub mod procfs;
pub mod user;
