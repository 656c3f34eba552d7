//! Applies every entry to both the core and the model, which must return the same responses and hold the same jobs.

mod compare;
mod completion;
mod effects;
mod expected;
mod pair;
mod rows;
mod views;

pub use completion::claim_everything;
pub use pair::{LogStep, Pair, short};
pub use views::{is_lack_of_worker, same_memory};
