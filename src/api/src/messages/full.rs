//! A second path to the messages, until all callers import them from the root.

pub use super::plan::*;
pub use crate::*;
