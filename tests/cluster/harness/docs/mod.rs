//! Runs the commands of the README and the manual as they are written.

pub mod examples;
pub mod operations;
pub mod recovery;
pub mod security_procedure;
pub mod site;
pub mod terminal;
pub mod traffic;
