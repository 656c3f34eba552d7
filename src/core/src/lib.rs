//! The state machine of the log: what happens to a job, from its submission to its end.
//!
//! ```text
//!                submit                claim             start
//!   (nothing) ───────────► queued ───────────► reserved ───────► running ──► success
//!                │          ▲ ▲ │ release, expiry │                │  │
//!                │ delay    │ │ └◄────────────────┴────────────────┘  │ failure
//!                ▼          │ │                        lost: again    ▼
//!             delayed ──────┘ └── kick ── buried ◄───────────── error or retry (delayed)
//!             blocked ──► queued when the jobs it waits for have ended
//! ```
//!
//! [`State::apply`] takes one [`command::Entry`] and returns an [`applied::Applied`]. The result depends only on the
//! state, its rows and the entry: there is no I/O, clock, randomness, float or hash order in here, and both clocks
//! stand in the entry. `apply` cannot fail: a refusal is a value, and a broken invariant is a panic.
//!
//! # Words
//!
//! - A *job* has *ops* that run in order. Its status is computed from theirs.
//! - A *live* job has not ended. It is in memory, except for its [`job::Spec`], which is a row. An ended job is only
//!   rows.
//! - The *hold* of a job says why its next op is queued but may not run: delayed, blocked or buried. Other obstacles,
//!   such as a pause or a full limit group, are not stored but computed when somebody asks ([`query::HeldBy`]).
//! - A *lease* is one grant of one op to one holder. It is part of the op's status.
//! - Jobs that no claim can tell apart have one *shape*. Claims compare shapes, not jobs.
//!
//! P1 to P12 are the promises of docs/guarantees.md.
//!
//! # How an entry is applied
//!
//! ```text
//!   Entry{clocks, leader term, requests}
//!      │  another leader: leases of the old pool get a deadline
//!      ▼
//!   each request: keys (seen? the first answer) ─► verbs/<verb> ─► Step: change · admit · revive · retire
//!      │                                                          │ keeps indexes, rows, counters and effects true
//!      ▼                                                          ▼
//!   Applied{answers, effects}                                  Changes (rows), stored in one batch
//! ```
//!
//! # Layers
//!
//! Each folder knows only those below it; `tests/repo/import_cycles.rs` reads their order here.
//!
//! ```text
//!   apply.rs   start here: an entry of the log comes in, an answer to each of its requests goes out
//!   verbs/     one file a verb, only its rule: submit, claim, finish, pause ...
//!   step/      what one entry changes: the ways to change a job, what follows from that, and who may
//!   ask/       questions that change nothing: why does it wait, whose turn is it, how many workers are needed
//!   state/     the tables in memory, their indexes, how they are loaded, and what always holds
//!   rows/      what is stored: keys, rows, and rows on their way to disk
//!   model/     plain types: ids, spec, job, settings, command, answer, refusal, limits
//! ```
//!
//! Other modules of raftq use what this one names at its end, and see no layers.
//!
//! # Order and time
//!
//! Requests are applied in order. Only a tick expires anything, and the leader proposes a tick after all requests that
//! had arrived before it. So a touch that is late only because the leader stalled still renews its lease (P10). Work
//! that may be large (deadlines, wakes, archiving, dropped names) is done in chunks, and the next tick goes on.
//!
//! # What always holds
//!
//! - **A live job is in memory. On disk it has a `Live` row, or is part of a row that 64 jobs share ([`rows`]).** An
//!   ended job has neither.
//! - **At most one op of a job has a lease, and it is the current one** (P3).
//! - **[`state::indexes::Indexes`] is a function of the live jobs.** To change a job, a verb takes it out
//!   and puts it back.
//! - **The state is a function of its rows**: [`State::load`] gives the same replica, checked after every step of every
//!   test.
//! - **Lease and job numbers only rise** (P2, P3).
//!
//! [`invariants::check`] checks these and more. Bodies, results, logs and outputs are never in memory, and nothing in
//! here knows of JSON, HTTP, Raft or disks.

mod apply;
mod commands;
pub mod query;
pub mod rows;
pub mod state;
mod step;
#[doc(hidden)]
pub mod testing;

pub use commands::{
    admin::restore::Restoration,
    legacy_batch_limit::{brings_many_jobs, shorten},
};
pub use rows::live;
pub use state::{State, access::Access, invariants, schedules::Schedules};
