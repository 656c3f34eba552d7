//! Parses arguments and input that several commands share.

pub mod completion;
pub mod field_assignment;
pub mod implicit_separator;
pub mod input;
pub mod period;
pub mod removed;
pub mod resources;
pub mod selector;
pub mod suggestions;
pub mod units;
