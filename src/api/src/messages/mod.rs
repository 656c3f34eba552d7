//! The request and response bodies of each route.

pub mod access;
pub mod access_responses;
pub mod bulk;
pub mod claim;
pub mod cluster;
pub mod cluster_changes;
pub mod cluster_status;
pub mod demand;
pub mod health;
pub mod job;
pub mod job_actions;
pub mod job_view;
pub mod leases;
pub mod log;
pub mod op;
pub mod output;
pub mod queue_admin;
pub mod schedule;
pub mod settings;
pub mod stats;
pub mod submit;
pub mod workers;
