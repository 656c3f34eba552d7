//! Commands that renew or end a lease.

pub mod batch;
pub mod expire;
pub mod failure;
pub mod release;
pub mod stop;
pub mod success;
pub mod touch;
