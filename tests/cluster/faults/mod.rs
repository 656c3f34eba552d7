//! The guarantees under crashes, partitions, failing disks and wrong clocks.

mod clocks;
mod damage;
mod guarantees;
mod isolation;
pub mod network;
mod outages;
mod panic_recovery;
mod power;
mod slow_disks;
