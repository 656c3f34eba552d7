//! Simulates a cluster and checks what its users observe, regardless of how the scheduler decides.
//!
//! The main property is that a ready job that fits an idle, eligible worker starts within a bounded time.

mod random_clusters;
mod scenarios;
