//! Building blocks that nodes, workers and clients share: networking, TLS, clocks and OS helpers.
//!
//! Without the `node` feature, the crate has only what a client needs, and uses no Linux-specific API.

#[cfg(feature = "node")]
pub mod clock;
pub mod encoding;
pub mod net;
#[cfg(feature = "node")]
pub mod os;
pub mod small_file;
pub mod tls;
pub mod token;
