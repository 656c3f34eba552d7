//! The examples and procedures in the README and the manual.

mod operations;
mod readme;
mod scripts;
mod testing;
