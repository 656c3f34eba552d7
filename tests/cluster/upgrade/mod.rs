//! Rolling upgrades, and data and logs that releases have stored.

mod busy_clusters;
mod derived_keys;
mod keyed_files;
mod level_pin;
mod log_replay;
mod released;
mod rights;
mod rolling;
mod row_comparison;
mod served_levels;
mod unbootable_data;
mod workflows;
