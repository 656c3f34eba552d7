//! The pool, remote workers, the autoscaler and the commands that they run.

mod allocations;
mod autoscaler;
mod commands;
mod devices;
mod drain;
mod environment;
mod frozen;
mod gpu_sweep;
mod offers;
mod output_store;
mod outputs;
mod predecessors;
mod prefetch;
mod recalls;
mod remote;
mod resources;
mod runs;
mod stop_requests;
mod supervisor;
mod users;
