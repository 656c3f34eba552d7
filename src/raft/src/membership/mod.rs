//! Cluster membership, backup, restore and periodic node maintenance.

pub mod backup;
pub mod command_permit;
pub mod data_check;
pub mod departure;
pub mod error;
pub mod exposure;
pub mod feature_upgrade;
pub mod identity_check;
pub mod introductions;
pub mod maintenance;
pub mod membership;
pub mod other_machines;
pub mod output_copies;
pub mod outputs;
pub mod recover;
pub mod restore;
pub mod rows_check;
pub mod stall_check;
pub mod status;
pub mod stop_permission;
pub mod transfer;
pub mod versions;
pub mod voters;
