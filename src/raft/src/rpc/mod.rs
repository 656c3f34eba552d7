//! Requests between nodes. `message` defines their content, `framing` frames them, and `pool` sends them.

pub mod follower_links;
pub mod framing;
pub mod idle_timeout;
pub mod message;
pub mod pipeline;
pub mod pool;
pub mod raft_message;
