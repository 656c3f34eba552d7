//! Finds and replicates job output, which is stored in files outside the Raft log.

pub mod evacuate;
pub mod locate;
pub mod peer_files;
pub mod replicate;
