//! Requests between nodes. `message` defines their content, `wire` frames them, and `connections` sends them.

pub mod framing;
pub mod idle_timeout;
pub mod message;
pub mod pool;
pub mod raft_message;
