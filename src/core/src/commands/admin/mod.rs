//! Commands that change cluster-wide settings and tokens, and the restore of a backup.

pub mod access;
pub mod drain;
pub mod fair;
mod join;
pub mod limit;
pub mod pause;
pub mod pool;
pub mod restore;
pub mod settings;
mod succession;
