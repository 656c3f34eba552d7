//! Requests that this node forwards or fans out to other members.

pub mod fan_out;
pub mod forward;
