//! The command line.

mod bad_input;
mod beanstalkd;
mod bench;
mod command_line;
pub mod exit_codes;
mod files;
mod help;
mod hold;
mod input_forms;
mod local_node;
