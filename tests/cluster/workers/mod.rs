//! The pool, remote workers, the autoscaler and the commands that they run.

mod autoscaler;
mod commands;
mod environment;
mod gpu_sweep;
mod output_store;
mod outputs;
mod prefetch;
mod remote;
mod resources;
mod runs;
pub mod supervisor;
mod users;
