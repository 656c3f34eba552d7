//! Generates random logs.
//!
//! A strategy draws abstract steps, such as "cancel the third live job". A [`Hand`] turns the steps into concrete
//! requests for the current state, so a sequence remains meaningful after shrinking.

mod entries;
mod features;
mod hand;
mod leases;
mod picks;
mod schedules;
mod settings;
mod specs;
mod steps;
mod storms;
mod view;

pub use entries::{EntrySeed, log};
pub use hand::Hand;
pub use view::StateView;
