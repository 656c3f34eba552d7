//! The public JSON types that clients and nodes exchange (docs/http.md).
//!
//! The client and the server share these types, so they can't disagree. Decoding is strict: an unknown field is
//! reported by name, an invalid value by path, and each job in a batch is rejected individually. User-supplied JSON
//! (args, results, meta) passes through as text. The core's types know nothing about JSON except the names of plain
//! enums, so the conversions live here. The core checks ranges and counts.
//!
//! Each optional field has its own attribute to omit it when absent. `serde_with` could declare that once per struct,
//! but every build would compile another macro, and fields that are serialized as `null` would need annotations.
//!
//! ```text
//!   bytes ── decode ──► Spec, ClaimRequest, ... ── into ──► queue::command
//!   bytes ◄── serde ─── JobDoc, SubmitAnswer, ... ◄── from ── queue::{applied, job, rows}
//! ```

mod access;
mod bulk;
mod claim;
mod cluster;
mod command_key;
#[cfg(test)]
mod contract_tests;
mod decode;
mod demand;
mod error;
mod filter;
mod hidden;
mod inline_environment;
mod job;
mod leases;
#[cfg(test)]
mod lenient_tests;
mod log;
mod near;
mod number;
mod number_forms;
mod object;
mod op;
mod op_args;
mod output;
mod raw;
mod run_as;
mod schedule;
mod settings;
#[cfg(test)]
mod size_tests;
mod spec;
mod spec_convert;
mod spec_written;
mod submit;
mod submit_dir;
#[cfg(test)]
mod tests;
mod verbs;
mod words;

pub use crate::args::{ExecArgs, SleepArgs};
pub use crate::json::explain as explain_json;
pub(crate) use crate::queue::limits::JOB_BYTES_MAX;
pub use crate::queue::{
    KEPT,
    ids::{JobId, LeaseId, WallMs},
    job::{FinalStatuses, JobRef, OnFailure, PRECEDING_OP},
    schedule::{Missed, Overlap},
    totals::Ends as QueueTotals,
};
pub use access::{AuthRequest, EditTokenRequest, LoginRequest, RevokeRequest, TokenRequest, TokenView, UserView};
pub use bulk::{BulkAnswer, BulkDo, BulkRefusal, BulkRequest, BulkResult, NamedAnswer, decode_bulk};
pub use claim::{ClaimAnswer, ClaimRequest, ClaimedJob, ClaimedOp, ClaimedSummary, FreeSpec, WAIT_MS_MAX, WorkerRef};
pub use cluster::{AddMember, InitCluster, Transfer};
pub use command_key::{Inherited, command_key, does_the_same, inherited, is_first_part, job_key, whole_key};
pub(crate) use decode::NameProblem;
pub use decode::decode;
pub use demand::{DemandAnswer, DemandView};
pub use error::{CODES, ErrorBody, ErrorEnvelope, status_of};
pub use filter::{Filter, Times};
pub use hidden::{hidden, hide_values};
pub use inline_environment::write_environment;
pub use job::{Blocker, Field, JobDoc, JobParts, Source, last_line};
pub use leases::{
    LeaseCalls, LeaseItem, LeaseResult, LeasesAnswer, LeasesRequest, LogEntry, OutputTail, decode_leases,
};
pub use log::LogDoc;
pub use near::near;
pub use number::{Cores, Priority, parse_priority};
pub use op::result_value;
pub use output::Written;
pub use raw::raw_value;
pub use run_as::run_as;
pub use schedule::{RunAnswer, ScheduleDefinition, ScheduleRequest, ScheduleView, TakenView};
pub use settings::{LOSES_OUTPUT, LimitRequest, LimitView, PolicyRequest, PolicyView, WorkerRequest};
pub use spec::{Backoff, Body, Depends, NeedsSpec, OpSpec, Spec, UniqueUntil};
pub use spec_written::{Patch, differences};
pub use submit::{Submission, SubmitAnswer, SubmitRequest, SubmitResult, decode_spec, decode_submission};
pub use verbs::{
    ArchiveAge, ArchiveAnswer, ArchiveRequest, BuryRequest, CancelRequest, DrainRequest, DrainView, JobAnswer,
    JobBrief, Nothing, PauseRequest, PoolRequest, PoolView, PriorityRequest, QueueList, QueueRequest, QueueView,
    RerunRequest, StatusName, parse_status, statuses_meant,
};
pub use words::Words;
