//! Tracks the members' versions and raises the feature level.

pub mod feature_upgrade;
pub mod level_pin;
pub mod versions;
