//! The Raft log on disk. Start with `store`, which openraft calls. `writer` is the log's thread, and `cache` is its
//! in-memory part.

pub mod cache;
mod commit;
pub mod placeholder;
pub mod store;
pub mod writer;
