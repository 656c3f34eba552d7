//! The examples and procedures in the README and the manual.

mod operations;
pub mod procedure;
pub mod readme;
mod scripts;
