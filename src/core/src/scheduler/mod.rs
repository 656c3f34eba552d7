//! The scheduler decides which job a claim receives, and whether any worker can run a job.
//!
//! This module only reads the state. Claims, wait reasons, demand, resource learning and the leader's wakeups all ask
//! the same questions here, so their answers agree.
//!
//! # When a job runs
//!
//! Three independent conditions must hold:
//!
//! 1. **The job is ready.** Its stored facts ([`raftq_types::job::WaitState`]) do not delay, suspend or block it.
//! 2. **Its queue and limit groups are open.** The queue is not paused, and each limit group has a free slot. A
//!    concurrency limit, a rate and a delay all reduce to one number, [`State::free_limit_slots`].
//! 3. **The worker fits.** [`placement`] compares a job with a worker, whether the worker is known from a claim or
//!    from the registry. Named resources are one more dimension of that comparison.
//!
//! # Which job runs first
//!
//! Among the jobs that meet all three, the precedence is priority, then reservations, then turns ([`selection`]):
//!
//! - A *reservation* keeps other jobs from taking what a waiting job needs. [`reservation`] decides when a job gets
//!   one, and [`backfill`] decides which jobs can still run.
//! - A job's *turn* is its ID. In a fair queue, a grant moves the tenant's other jobs back, but only those that the
//!   same claim could have taken ([`turns`]). Priority, turn and ID form the [`Rank`].
//!
//! # Why a claim does not depend on blocked jobs
//!
//! Ready jobs that no claim can distinguish form a *class*, and only the first job of a class is a candidate. The
//! [`ReadyIndex`] parks each class in a tree of *lots*, so that a [`search`] skips whatever it cannot use:
//!
//! ```text
//!   queue and first named resource ─► kind ─► limit `api` ─► tenant ─► profile ─► limit `customer-17` ─► classes
//!   └─────── looked up by the claim ───────┘  └──────── ordered by how many shapes use each label ───────┘
//! ```
//!
//! Each lot lists its open children by their first rank. A label that many classes share is near the root and
//! therefore labels few lots, so filling a limit group or serving a tenant moves few lots regardless of how many
//! classes they contain. Each lot also records the smallest and largest requests in each subtree, so a search skips
//! the classes that are too large for the worker in logarithmic time.
//!
//! The order of the labels depends on when a class was parked. It affects only the cost of a search and never its
//! result, so the index is not replicated.
//!
//! A search still visits classes individually if their size is learned from a resource group and does not fit, or if
//! the claim filters by resource group.
//!
//! [`Rank`]: crate::state::ready::Rank
//! [`ReadyIndex`]: crate::state::ready::ReadyIndex
//! [`State::free_limit_slots`]: crate::State::free_limit_slots

pub mod backfill;
mod devices;
mod forecast;
mod functions;
mod needs;
pub mod placement;
pub mod reservation;
pub mod search;
pub mod selection;
pub mod turns;

pub use forecast::ClaimForecast;
