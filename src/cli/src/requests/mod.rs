//! API requests that several commands share.

pub mod batches;
pub mod cluster_id_check;
pub mod credential_store;
pub mod credentials;
pub mod decoded;
pub mod failures;
pub mod job_json;
#[cfg(feature = "server")]
pub mod join_record;
pub mod join_ticket;
pub mod list_entry;
pub mod lookup;
pub mod node_statuses;
pub mod output_reader;
pub mod pagination;
pub mod resolve_selector;
pub mod skipped_jobs;
pub mod states;
pub mod token_expiry;
pub mod token_source;
pub mod workers;
