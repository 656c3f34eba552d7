//! Features that depend on the current leader: linearizable reads, elections that do not wait for a timeout, leadership
//! transfer, the permit to run commands, and agreement on the wall clock.

pub mod command_permit;
pub mod fast_failover;
pub mod leader_lease;
pub mod permit;
pub mod pool_timeout;
pub mod reachability;
pub mod read_index;
pub mod transfer;
pub mod wall_clock;
