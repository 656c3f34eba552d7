//! Features that depend on the current leader: linearizable reads, and elections that do not wait for a timeout.

pub mod command_permit;
pub mod fast_failover;
pub mod last_ack;
pub mod leader_lease;
pub mod permit;
pub mod reachability;
pub mod read_index;
pub mod transfer;
pub mod wall_clock;
