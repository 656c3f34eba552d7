//! Building blocks that nodes, workers and clients share: networking, TLS, clocks, OS helpers and output files.
//!
//! The crate also has the history checker (`checker`), which `raftq drill` and the fault-injection test share.
//!
//! Without the `node` feature, the crate has only what a client needs, and uses no Linux-specific API.

#[cfg(feature = "node")]
pub mod checker;
#[cfg(feature = "node")]
pub mod clock;
pub mod encoding;
pub mod net;
#[cfg(feature = "node")]
pub mod os;
#[cfg(feature = "node")]
pub mod output_store;
pub mod small_file;
pub mod tls;
pub mod token;
