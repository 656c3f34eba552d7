//! Minimal HTTP/1.1 connections without retries or leader discovery, for load generators.

pub mod connection;
pub mod pipelined;
