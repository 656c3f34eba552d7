//! The typed API for submitting jobs, finding them, reading their results and defining schedules.

mod group;
mod handle;
mod info;
mod list;
mod new_job;
mod results;
mod schedule;
mod signal;
mod submit;
mod waiter;

pub use group::{GroupInfo, GroupOutcome};
pub use handle::{JobFailure, JobHandle, WaitError};
pub use info::{JobInfo, JobStatus};
pub use list::JobFilter;
pub use new_job::{Kind, NewJob};
pub use results::{JobOutcome, ResultError, Results};
pub use schedule::{Schedule, ScheduleInfo};
pub use signal::UniqueSignal;
pub use submit::{Batch, Submit};
pub(crate) use submit::{SubmitBatchers, SubmitMiddleware};
pub(crate) use waiter::{OUTAGE_PAUSE, Waiter, is_outage};
