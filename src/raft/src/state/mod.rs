//! This node's replica of the queue. `apply` changes the state, `replica` shares it with readers, and `rows` is its
//! form on disk. Members compare their rows by the hashes in `range_hash`. `spec_cache` holds the specs of recent
//! jobs, and `finish_cache` the index rows of recent finishes.

pub mod apply;
pub mod finish_cache;
pub mod garbage;
mod job_deletion;
pub mod listeners;
pub mod lock;
pub mod panic_recovery;
pub mod range_hash;
pub mod replica;
pub mod rows;
pub mod spec_cache;
pub mod view;
