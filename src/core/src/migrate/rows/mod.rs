//! Converts the rows of old feature levels. Raising the level writes no rows, so ticks and commands convert them bit by
//! bit, also at the served levels. These writes are part of the log's meaning, so [never correct them](super).

pub mod group_members;
mod progress;
pub mod search_backfill;
pub mod signal_queues;
pub mod user_tokens;
