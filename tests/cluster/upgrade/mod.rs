//! Rolling upgrades and data stored by releases.

mod level_pin;
mod released;
pub mod rolling;
mod unbootable_data;
