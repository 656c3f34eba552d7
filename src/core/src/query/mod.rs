//! Questions that change nothing: why a job waits, whose turn it is, how many workers are needed.

mod deadline;
pub mod demand;
pub mod kept_jobs;
pub mod list;
pub mod offers;
pub mod once;
mod pool_view;
pub mod query;
mod turn;
