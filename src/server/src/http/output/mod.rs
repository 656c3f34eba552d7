//! Reads the output of running and finished attempts.

pub mod live_output;
pub mod local_pool;
pub mod output_stream;
pub mod watchers;
