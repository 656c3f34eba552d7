//! The beanstalkd wire protocol: commands, responses and framing.

pub mod command;
pub mod framing;
pub mod response;
