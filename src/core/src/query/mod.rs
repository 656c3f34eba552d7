//! Read-only queries: why a job waits, its position in the queue, and how many workers are needed.

pub mod batches;
mod callbacks;
mod deadline;
pub mod declared_inputs;
pub mod deferred_children;
pub mod demand;
pub mod groups;
pub(crate) mod holders;
pub mod jobs;
mod joined_workers;
pub mod key_owners;
pub mod limits;
pub mod lineage;
pub mod once;
mod pool_view;
pub mod queue_position;
pub mod read_budget;
mod ready_kinds;
pub mod resubmitted_list;
pub mod revisions;
pub mod runs;
mod state_counts;
mod stops;
pub mod successors;
pub mod wait_reasons;
pub mod waiters;
mod workflows;
