//! Questions that change nothing: why a job waits, whose turn it is, how many workers are needed.

mod deadline;
pub(crate) mod deferred_children;
pub(crate) mod demand;
pub mod jobs;
pub(crate) mod offers;
pub mod once;
mod pool_view;
mod queue_position;
pub mod resubmit;
