//! One module for each family of routes.

pub mod admin;
pub mod jobs;
pub mod monitoring;
pub mod openapi;
pub mod parse;
pub mod stream;
pub mod ui;
pub mod workers;
