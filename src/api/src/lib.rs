//! The public JSON types that clients and nodes exchange (docs/reference/http-api.md).
//!
//! The client and the server share these types, so they can't disagree. Requests are strict: an unknown field is
//! reported by name, an invalid value by path, and each job in a batch is rejected individually. User-supplied JSON
//! (args, results, meta) passes through as text. The core's types know nothing about JSON except the names of plain
//! enums, so the conversions live here. The core checks ranges and counts.
//!
//! End a struct literal with `..Default::default()` wherever the type allows it, and a struct pattern with `..`.
//! Code that lists every field can fail to compile with another release.
//!
//! Each optional field has its own attribute to omit it when absent. `serde_with` could declare that once per struct,
//! but every build would compile another macro, and fields that are serialized as `null` would need annotations.
//!
//! ```text
//!   bytes ── json::decode ──► Spec, ClaimRequest, ... ─── into ──► raftq_types: commands
//!   bytes ◄───── serde ────── JobDoc, SubmitAnswer, ... ◄── from ── raftq_types: responses and jobs
//! ```
//!
//! - `endpoints` is the table of all operations, with their paths, permissions and types.
//! - `messages` has the request and response bodies of each route, and `error` has the error responses.
//! - `spec` has the job spec as a submitter writes it, and its conversions.
//! - `filter` parses and evaluates the expressions that select jobs.
//! - `json` decodes and validates JSON.
//! - `openapi`, which only tests compile, generates `openapi.json` from the table and the doc comments.
//! - `long_commands` has a warning that both the node and the CLI give.
//! - `inferred_facts` completes the reports and stored attempts that omit a fact.

#[doc(hidden)]
pub mod endpoints;
mod error;
mod filter;
mod inferred_facts;
pub mod json;
#[doc(hidden)]
pub mod long_commands;
mod messages;
#[cfg(test)]
mod openapi;
mod plain_text;
pub mod spec;
#[cfg(test)]
mod tests;

pub use crate::json::explain as explain_json;
pub use crate::spec::exec_args::{ExecArgs, SleepArgs};
#[doc(hidden)]
pub use error::CauseDetails;
pub use error::{CODES, ErrorBody, ErrorEnvelope, status_of};
pub use filter::text_search::Words;
pub use filter::{Filter, Times};
pub use inferred_facts::{attempt_process_started, attempt_signal};
#[doc(hidden)]
pub use json::decode::FieldNameError;
pub use json::decode::decode;
pub use json::number::{Cores, Priority, parse_priority};
pub use json::raw::raw_value;
#[doc(hidden)]
pub use json::suggest::closest;
pub use json::suggest::near;
pub use messages::access::{
    AuthRequest, EditTokenRequest, LoginRequest, RenewRequest, RevokeRequest, TokenRequest, TokenView, UserView,
};
pub use messages::access_responses::{
    AuthModeResponse, AuthResponse, DeleteTokenResponse, DenialCountView, DenialView, DeniedRequestView, DependentWork,
    LoginResponse, LogoutResponse, RevokeResponse, TokenIdResponse, TokenListResponse,
};
#[doc(hidden)]
pub use messages::activity::*;
#[doc(hidden)]
pub use messages::applications::{DeclaredLimitSpec, DeployRequest, DeployResponse};
pub use messages::backfill::{BackfillRequest, BackfillResponse, BackfillRun};
pub use messages::bulk::{BulkAnswer, BulkDo, BulkRefusal, BulkRequest, BulkResult, NamedAnswer, decode_bulk};
pub use messages::claim::{
    ClaimAnswer, ClaimRequest, ClaimedJob, ClaimedOp, ClaimedSummary, FreeSpec, WAIT_MS_MAX, WorkerRef,
};
pub use messages::cluster::{AddMember, InitCluster, Transfer};
pub use messages::cluster_changes::{
    AddMemberResponse, BackupView, ConfirmBackupResponse, FormerMemberView, InitClusterResponse, PromoteMemberResponse,
    RecoverResponse, RemoveMemberResponse, RestoreResponse, SnapshotResponse, TransferResponse,
};
pub use messages::cluster_status::{
    ClusterStatus, LeaderView, LevelPinView, MemberView, StateHashView, TlsPortView, TlsView, VoterChangeView,
};
pub use messages::demand::{DemandAnswer, DemandView};
pub use messages::failures::{FailureGroupView, FailureSelector, FailureVariant, FailuresResponse};
pub use messages::groups::{
    GroupCountsView, GroupListResponse, GroupResetResponse, GroupView, ReplaceMembersRequest, ReplaceMembersResponse,
    ReplacedMember, StartBatchRequest, StartBatchResponse, unknown_group,
};
pub use messages::health::{HealthLevel, HealthProblemView, HealthResponse, LivenessResponse, ReadinessResponse};
pub use messages::job::{Blocker, JobDoc, JobParts, last_line};
pub use messages::job_actions::{
    ArchiveAge, ArchiveAnswer, ArchiveRequest, CancelRequest, DeleteRequest, DrainRequest, DrainView, HoldRequest,
    JobAnswer, JobBrief, Nothing, PauseRequest, PoolRequest, PoolView, PriorityRequest, QueueList, QueueView,
    RerunRequest, RetryRequest, StatusName, parse_status, statuses_meant,
};
#[doc(hidden)]
pub use messages::job_fields::FieldDisplay;
pub use messages::job_fields::{Field, JobRecord, Source};
pub use messages::job_record::{
    AttemptRecord, BackoffRecord, BlockerRecord, NeedsRecord, OpRecord, ReasonRecord, UserJson,
};
pub use messages::job_status::{JobStatus, MaybeKnown};
pub use messages::lease_calls::{LeaseCalls, decode_leases};
pub use messages::lease_results::{LeaseResult, LeasesAnswer};
pub use messages::leases::{DelayLimit, LeaseItem, LeasesRequest, OutputTail};
pub use messages::limit_groups::{EditLimitRequest, LimitGroupView, LimitListResponse};
pub use messages::log::{LogDoc, LogEntry};
#[doc(hidden)]
pub use messages::log::{LogItem, PlaceSpec};
pub use messages::op::result_value;
#[doc(hidden)]
pub use messages::outbox;
pub use messages::output::Written;
pub use messages::queue_admin::{
    NoticeView, PauseResponse, PolicyResponse, ResetResponse, ScheduleDueView, ScheduleListResponse,
    ScheduleRemovedResponse,
};
#[doc(hidden)]
pub use messages::receipts::{Receipt, ReplayState, StepBackoff};
pub use messages::rerun::{RerunJobsRequest, RerunJobsResponse, RerunResult};
#[doc(hidden)]
pub use messages::results::{ResultPage, ResultRecord};
pub use messages::retention::{DeleteAfter, QueueRetentionView};
pub use messages::schedule::{
    RunAnswer, ScheduleDefinition, ScheduleEditRequest, ScheduleRequest, ScheduleView, TakenView,
};
#[doc(hidden)]
pub use messages::schedule_runs::ScheduleRunView;
pub use messages::settings::{LOSES_OUTPUT, PolicyRequest, PolicyView, WorkerRequest};
#[doc(hidden)]
pub use messages::signals::{SignalRequest, UniqueSignalRequest, UniqueSignalResponse};
pub use messages::stats::{HistoryResponse, LearnedNeedsView, RatesView, StatsResponse, TotalsView};
#[doc(hidden)]
pub use messages::steps::{
    ChildRecord, DivergenceView, FinalRunView, RunningStepSpec, StepPage, StepRecord, StepSpec, StepVersion, UndoStatus,
};
pub use messages::stops::StopCause;
#[doc(hidden)]
pub use messages::stops::{StopListResponse, StopView};
#[doc(hidden)]
pub use messages::stream::{StreamEventView, StreamPage};
pub use messages::submit::{
    LimitDifference, Submission, SubmitAnswer, SubmitRequest, SubmitResult, decode_spec, decode_submission,
};
#[doc(hidden)]
pub use messages::title::{function_name, is_python_kind};
pub use messages::wait_reason::{WaitCause, WaitReasonView};
pub use messages::why::{RootCauseView, WhyResponse};
#[doc(hidden)]
pub use messages::workers::eviction_advice;
pub use messages::workers::{
    ChunkUploadRequest, ChunkUploadResponse, EvictRequest, EvictResponse, GpuView, UnhealthyView, UploadResponse,
    UploadedChunk, WorkerListResponse, WorkerPauseResponse, WorkerRegisteredResponse, WorkerRemovedResponse,
    WorkerResourcesView, WorkerType, WorkerView,
};
#[doc(hidden)]
pub use messages::workflow_summary::{
    ChildSummary, RunningStepStatus, RunningStepSummary, StepSummary, StoredSignalSummary, WorkflowSummary,
};
pub use plain_text::summary_line;
#[doc(hidden)]
pub use plain_text::{attempt_error_line, child_error_line};
#[doc(hidden)]
pub use raftq_types::limits::JOB_BYTES_MAX;
#[doc(hidden)]
pub use raftq_types::workflow::{StepStatus, StepType};
pub use raftq_types::{
    applied::SubmitOutcome,
    command::ReleaseCause,
    ids::{JobId, LeaseId, WallMs},
    job::{FinalStatuses, JobRef, JobState, LeasePhase, OnConflict, OnFailure, PRECEDING_OP, Suspension},
    rate::Rate,
    resources::{Supplies, Supply},
    schedule::{Missed, Overlap},
    totals::Ends as QueueTotals,
};
pub use spec::command_key::{Inherited, command_key, does_the_same, inherited, is_first_part, job_key, whole_key};
#[doc(hidden)]
pub use spec::command_key::{command_directory, revision_digest, text_digest};
pub use spec::from_model::{Patch, RestartChoice, differences};
pub use spec::inline_environment::write_environment;
#[doc(hidden)]
pub use spec::legacy_key::legacy_inherited;
pub use spec::redact::{HIDDEN, hidden, hide_values};
pub use spec::resources::{Amount, NamedResources, ResourceAmounts, to_amounts, to_requests};
pub use spec::run_as::run_as;
#[doc(hidden)]
pub use spec::to_model::check_path_name;
pub use spec::{Backoff, Body, Depends, NeedsSpec, OpSpec, Spec, UniqueUntil};
