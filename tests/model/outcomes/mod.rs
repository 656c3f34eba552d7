//! Simulates a cluster and checks what its users observe, regardless of how the scheduler decides.
//!
//! The main property is that a ready job that fits an idle, eligible worker starts within a bounded time. The simulated
//! leader is as lazy as a real leader: it ticks only at the state's deadlines, and it retries a waiting claim only if
//! an effect announces the claim's queue and the forecast expects a job. A missing wakeup therefore violates the
//! property.

mod cluster;
mod eligibility;
mod random_clusters;
mod scenarios;
mod task;
mod worker;
