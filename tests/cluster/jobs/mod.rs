//! The job lifecycle.

mod actions;
mod activity;
mod bulk_work;
mod dependencies;
mod failure;
mod failure_hooks;
mod holders;
mod leases;
mod limits;
mod lists;
mod mailer;
mod offers;
mod processing;
mod progress;
mod queue_wide;
mod registry;
mod resubmit;
mod rust_client;
mod rust_workflows;
mod schedules;
mod states;
mod step_outcomes;
mod stops;
mod submission;
mod workflows;
