//! Prints the output of jobs, for `raftq logs`, `raftq watch`, `raftq run` and `raftq show --output`.
//!
//! `print` reads the output that already exists, and `follow` streams the output of a job until it finishes.

mod filter;
mod follow;
mod gaps;
mod job_log;
mod json_object;
mod print;
mod printer;

pub use self::{
    filter::OutputFilter,
    follow::follow,
    print::{follow_many, follow_selection, print_selection},
};
