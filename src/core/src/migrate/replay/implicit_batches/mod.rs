//! The batches of feature levels 12 to 15, which a callback, a cancellation or six idle hours could end, and a
//! resubmission could reopen. A run of a schedule took the place of its user's batch.

mod by_spec;
mod ending;
mod names;
mod next_batch;
mod owners;
mod reopen;

pub use self::by_spec::InheritedPlaces;
