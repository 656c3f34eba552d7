//! The write path: admits commands and batches them into log entries.

pub mod admission;
pub mod batcher;
mod caller;
mod group_commit;
pub mod handle;
pub mod queue;
pub mod renewal;
mod stage;
pub mod timer;
pub mod window;
