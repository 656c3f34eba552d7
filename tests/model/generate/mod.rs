//! Generates random logs.
//!
//! A strategy draws abstract steps, such as "cancel the third live job". A [`Hand`] turns the steps into concrete
//! requests for the model's current state, so a sequence remains meaningful after shrinking.

mod entries;
mod hand;
mod leases;
mod picks;
mod schedules;
mod settings;
mod specs;
mod steps;
mod storms;

pub use entries::{EntrySeed, log};
pub use hand::Hand;
