//! Requests between nodes. `message` says what they contain, `wire` how they are framed, `connections` how they are
//! sent.

pub mod connections;
pub mod message;
pub mod raft_message;
pub mod wire;
