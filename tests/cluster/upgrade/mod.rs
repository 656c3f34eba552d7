//! Rolling upgrades, and data and logs that releases have stored.

mod derived_keys;
mod level_pin;
mod log_replay;
mod older_releases;
mod released;
mod rolling;
mod row_comparison;
mod unbootable_data;
mod workflows;
