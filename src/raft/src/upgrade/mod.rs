//! Tracks the members' versions and raises the feature level.

pub mod feature_upgrade;
pub mod level_pin;
mod level_refusal;
mod serving;
pub mod versions;
