//! Requests between nodes. `message` defines their content, `wire` frames them, and `connections` sends them.

pub mod connections;
pub mod message;
pub mod raft_message;
pub mod wire;
