//! The load generator: sends requests to a cluster as fast as it answers them, and measures.
//!
//! ```text
//!   Run ──► loops ──► LoopClient ──► Connections ──► the leader, or any member for reads
//!             │
//!             ├──► Samples        latencies, and which jobs were acknowledged
//!             ├──► SilenceMeter   how long the whole cluster answered nothing
//!             └──► Witness        what was said of each job, for the judge
//! ```
//!
//! The load consists of closed loops: each has one request in flight, and sends the next one after the answer. Every
//! write carries an idempotency key and is repeated under it, as any client should do.
//!
//! The generator is one thread with simple connections ([`crate::connect::RawConnection`]), because it usually shares
//! the machine with the nodes.
//!
//! `raftq bench` and `raftq drill` (`src/cli/bench.rs`) create the jobs that a run needs, look for them afterwards, and
//! print the figures.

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
