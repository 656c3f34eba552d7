//! The states that a terminal shows and selects.
