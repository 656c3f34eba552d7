//! Tests of the guarantees under crashes, partitions, disk failures and clock skew.

mod catch_up;
mod clocks;
mod damage;
mod guarantees;
mod isolation;
mod low_space;
mod memory;
mod network;
mod outages;
mod overload;
mod panic_recovery;
mod power;
mod request_flood;
mod restarts;
mod slow_disks;
