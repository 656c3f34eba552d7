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
//! Among the jobs that meet all three, a claim takes the job with the lowest [`Rank`]: priority, then turn, then ID.
//! A job's turn is its ID. In a fair queue, a grant moves all jobs of its tenant behind the jobs that exist at that
//! time, so tenants alternate within each priority. One stored value per tenant suffices.
//!
//! # Why a claim does not depend on blocked jobs
//!
//! Ready jobs that no claim can distinguish form a *class*, and only the first job of a class is a candidate. The
//! [`ReadyIndex`] arranges the classes so that a [`search`] skips whatever it cannot use:
//!
//! ```text
//!   queue ─► lane     one per kind, set of resource names and set of excluded workers: a claim accepts or skips it
//!             └► lot  one per obstacle, ordered by its first class; the lots of full limit groups are not listed
//!                 └► classes, ordered by rank
//! ```
//!
//! Each class is *parked* in the lot of whatever last blocked it: a limit group, or else its tenant's turn. Filling or
//! reopening a group, or serving a tenant, therefore moves one lot regardless of how many classes the lot contains.
//! Both ordered levels record the smallest and largest requests in each subtree, so a search also skips the classes
//! that are too large for the worker in logarithmic time.
//!
//! Parking is lazy. A claim that finds a class blocked by something else moves the class there, and later claims no
//! longer visit it. Tracking every obstacle eagerly would move thousands of classes whenever a shared group fills.
//! Where a class is parked affects only the cost of a search and never its result, so parking is not replicated.
//!
//! A search still visits classes individually in three cases: classes that two obstacles block alternately, classes
//! whose size is learned from a resource group and does not fit, and claims that filter by resource group.
//!
//! # Starvation
//!
//! Skipping jobs that do not fit could starve large jobs, so `commands::placement::reservation` reserves capacity for
//! a job that has waited too long. That check examines a bounded number of classes per claim.
//!
//! [`Rank`]: crate::state::ready::Rank
//! [`ReadyIndex`]: crate::state::ready::ReadyIndex
//! [`State::free_limit_slots`]: crate::State::free_limit_slots

mod devices;
mod forecast;
pub(crate) mod legacy;
mod needs;
pub mod placement;
pub mod search;
pub(crate) mod starvation;

pub use forecast::ClaimForecast;
