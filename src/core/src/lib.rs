//! The replicated state machine, which implements the job lifecycle from submission to completion.
//!
//! ```text
//!                submit                claim             start
//!   (nothing) ───────────► queued ───────────► reserved ───────► running ──► success
//!                │          ▲ ▲ │ release, expiry │                │  │
//!                │ delay    │ │ └◄────────────────┴────────────────┘  │ failure
//!                ▼          │ │                        lost: again    ▼
//!             delayed ──────┘ └─ requeue ─ suspended ◄───────── error or retry (delayed)
//!             blocked ──► queued when its dependencies have finished
//! ```
//!
//! [`State::apply`] takes one `QueueEntry` and returns an `ApplyResult`. The result depends only on the
//! state, its rows and the entry. This crate does not use I/O, clocks, randomness, floats or hash order, and the entry
//! carries both timestamps. `apply` cannot fail: a rejection is a value, and a broken invariant is a panic.
//!
//! # Terms
//!
//! - A *job* has *ops* that run in order. The job's status is derived from the op statuses.
//! - A *live* job has not finished. Live jobs are in memory, except for the `Spec`, which is a row. A finished
//!   job exists only as rows.
//! - A job's *wait state* stores its start time, suspension and excluded workers. Other obstacles, such as a pause or a
//!   full limit group, are computed on request instead of stored (`WaitReason`).
//! - A *lease* grants one op to one holder. The lease is part of the op's status.
//! - Jobs that a claim cannot distinguish form a *class*. Claims compare classes, not jobs ([`scheduler`]).
//!
//! P1 to P12 refer to the guarantees in docs/about/guarantees.md.
//!
//! # How an entry is applied
//!
//! ```text
//!   QueueEntry{clocks, leader term, requests}
//!      │  new leader: the previous pool's leases get a deadline
//!      ▼
//!   each request: idempotency (retry? stored response) ─► commands ─► ApplyContext: change · admit · revive · retire
//!      │                                                              │ updates indexes, rows, counters and effects
//!      ▼                                                              ▼
//!   ApplyResult{answers, effects}                                  RowChanges, stored in one batch
//! ```
//!
//! # Layers
//!
//! Each directory depends only on the layers below. `tests/repo/import_cycles.rs` reads the order from this list.
//!
//! ```text
//!   apply/     start here: applies a log entry and produces a response for each request
//!   commands/  the rules of each command, one file per command: submit, claim, cancel, pause ...
//!   context/   the context of one entry: job transitions, their consequences, and authorization
//!   query/     read-only queries: wait reasons, queue positions, worker demand
//!   scheduler/ which job a claim receives, and which workers can run a job
//!   state/     in-memory tables, their indexes, loading, and invariants
//!   rows/      the stored format: keys, rows, and pending writes
//! ```
//!
//! `migrate` has the rules of earlier feature levels. Each of its files belongs to the layer whose rule it replaces.
//! The plain types (IDs, specs, jobs, settings, commands, responses, rejections and limits) are in `raftq_types`.
//! `testing` is the test harness, which also runs the golden scripts in `testscripts`.
//!
//! # Order and time
//!
//! Requests are applied in order. Only a tick expires anything, and the leader proposes a tick after all requests that
//! arrived earlier. A touch that is late only because the leader stalled therefore still renews its lease (P10).
//! Potentially large work (deadlines, waking dependents, archiving, expiring idempotency names) is done in chunks, and
//! the next tick continues where the last chunk stopped.
//!
//! # Invariants
//!
//! - **A live job is in memory. On disk it has a `Live` row or is part of a row that 64 jobs share ([`rows`]).** A
//!   finished job has neither.
//! - **Only the current op of a job can have a lease** (P3).
//! - **[`state::indexes::JobIndexes`] is a function of the live jobs.** A command removes a job from
//!   the indexes before a change and reinserts the job afterward.
//! - **The state is a function of its rows**: [`State::load`] produces an identical replica. Every test checks this
//!   after every step.
//! - **Lease IDs and job IDs only increase** (P2, P3).
//!
//! [`invariants::check`] checks these invariants and more. Bodies, results, logs and outputs are never held in memory,
//! and this crate does not depend on JSON, HTTP, Raft or disks.

mod apply;
mod commands;
mod context;
mod migrate;
pub mod query;
pub mod rows;
pub mod scheduler;
pub mod state;
#[doc(hidden)]
pub mod testing;

pub use apply::dry_run::{DryRun, Prediction};
pub use commands::admin::restore::RestorePoint;
pub use rows::live;
pub use state::{State, access::AccessState, invariants, schedules::Schedules};
