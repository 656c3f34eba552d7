//! The load generator, which sends requests as fast as the cluster responds and measures the results.
//!
//! ```text
//!   LoadRun ──► loops ──► LoopClient ──► LoopConnections ──► the leader, or any member for reads
//!                 │
//!                 ├──► Samples           latencies and acknowledged jobs
//!                 ├──► DowntimeMeter     intervals without a response from any node
//!                 └──► HistoryRecorder   the responses about each job, for the checker
//! ```
//!
//! The load consists of closed loops: each loop has one request in flight and sends the next request after the
//! response. By default, every write carries an idempotency key and is retried with the same key, as any client should
//! do.
//!
//! The generator is one thread with simple connections ([`raftq_client::raw::RawConnection`]), because it
//! usually shares the machine with the nodes.
//!
//! `raftq bench` and `raftq drill` (`src/cli/src/commands/bench/mod.rs`) create the jobs that a run needs, verify them
//! afterward, and print the results.

mod connections;
mod downtime;
mod error;
mod http2;
mod long_polls;
mod loop_client;
mod recorder;
mod requests;
mod run;
mod samples;
mod stop;
mod target;

pub use self::{
    connections::ConnectionOptions,
    downtime::DowntimeMeter,
    error::LoadError,
    long_polls::{LongPolls, check_open_files},
    loop_client::KeyMode,
    recorder::HistoryRecorder,
    requests::{PAGE_SIZE, RequestFactory, status_query, submission, submitted_id},
    run::{LoadConfig, LoadRun, RESPONSE_TIMEOUT, Workload},
    samples::{MeasurementWindow, Samples, percentile},
    stop::StopSignal,
    target::TargetCluster,
};
