//! The command line.

mod bad_input;
mod batches;
mod beanstalkd;
mod bench;
mod command_line;
mod conditions;
mod continuations;
mod exit_codes;
mod files;
mod help;
mod hold;
mod input_forms;
mod keys;
mod local_node;
mod logs;
mod parameters;
mod retry_and_cancel;
mod runs;
mod selections;
mod states;
mod submit_options;
mod sweeps;
mod terminal_views;
mod tracked_files;
mod workflow_repair;
mod workflows;
