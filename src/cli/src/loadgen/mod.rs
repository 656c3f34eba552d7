//! The load generator, which sends requests as fast as the cluster responds and measures the results.
//!
//! ```text
//!   Run ──► loops ──► LoopClient ──► Connections ──► the leader, or any member for reads
//!             │
//!             ├──► Samples        latencies, and which jobs were acknowledged
//!             ├──► SilenceMeter   how long the whole cluster answered nothing
//!             └──► Witness        what was said of each job, for the judge
//! ```
//!
//! The load consists of closed loops: each loop has one request in flight and sends the next request after the
//! response. By default, every write carries an idempotency key and is retried with the same key, as any client should
//! do.
//!
//! The generator is one thread with simple connections ([`crate::connect::RawConnection`]), because it usually shares
//! the machine with the nodes.
//!
//! `raftq bench` and `raftq drill` (`src/cli/bench.rs`) create the jobs that a run needs, verify them afterward, and
//! print the results.

mod connections;
mod error;
mod loop_client;
mod requests;
mod run;
mod samples;
mod silence;
mod stop;
mod streams;
mod target;
mod waiting;
mod witness;

pub use self::{
    connections::Manners,
    error::LoadError,
    loop_client::Keys,
    requests::{PAGE, Page, Requests, Row, submission, submitted_id},
    run::{ANSWER_TIMEOUT, Load, Mode, Run},
    samples::{Samples, Window, percentile},
    silence::SilenceMeter,
    stop::StopSignal,
    target::Target,
    waiting::{WaitingRequests, check_open_files},
    witness::Witness,
};
