//! Checks who gets scarce things while all workers are busy.
//!
//! Each property is a function of the feature level. The test requires that the property holds at the newest level and
//! fails at the level before, which shows that the simulation creates the contention that the property is about.

mod limits;
mod reservations;
mod turns;
