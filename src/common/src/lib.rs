//! Building blocks that nodes, workers and clients share: networking, TLS, clocks and OS helpers.
//!
//! Without features, the crate has only what a client library needs. The `unix` feature adds what the CLI needs, and
//! the `node` feature adds what requires Linux.

#[cfg(feature = "unix")]
pub mod clock;
pub mod encoding;
pub mod future;
pub mod home;
pub mod net;
#[cfg(feature = "unix")]
pub mod os;
pub mod small_file;
pub mod sync;
#[cfg(feature = "node")]
pub mod task;
pub mod tls;
pub mod token;
