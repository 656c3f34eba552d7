//! Plain types: what a job, a command and an answer are. Nothing here knows of rows or of the state.

pub mod access;
pub mod applied;
mod calls;
pub mod check;
pub mod command;
pub mod dep;
pub mod fail_reason;
pub mod faults;
pub mod feature_level;
pub mod grants;
pub mod id_bitmap;
pub mod ids;
pub mod job;
mod life;
pub mod limits;
pub mod needs;
pub mod notice;
mod order;
pub mod refusal;
pub mod schedule;
pub mod settings;
mod spec;
pub mod template;
mod text;
pub mod totals;
