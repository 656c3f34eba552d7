//! Generates random logs.
//!
//! A strategy draws abstract steps, such as "cancel the third live job". A [`RequestBuilder`] turns the steps into concrete
//! requests for the current state, so a sequence remains meaningful after shrinking.

mod attempts;
mod builder;
mod entries;
mod features;
mod leases;
mod picks;
mod schedules;
mod seeds;
mod sequences;
mod settings;
mod specs;
mod steps;
mod view;

pub use builder::RequestBuilder;
pub use entries::{EntrySeed, attempts_log, log};
pub use seeds::{ENTRIES, draw, seeded_log};
pub use steps::{Step, step};
pub use view::StateView;
