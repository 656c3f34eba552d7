//! Describes the JSON that the code builds or reads as plain maps, or only in part. These types exist only for their
//! schemas. `clients/python/tests/test_contract.py` compares them with the responses of a real node.

#![allow(dead_code, reason = "only the schemas are used")]

use raftq_types::limits;
use schemars::JsonSchema;
use serde_json::json;

use super::schema::{self, BulkVerb, Text};
use crate::{
    Backoff, ErrorBody, JobId, LeaderView, NeedsSpec, Priority, Spec, StatusName, SubmitResult, endpoints::EditRequest,
};

/// Details that depend on the error code.
#[derive(JsonSchema)]
#[schemars(transform = schema::optional_fields, transform = schema::add_fields::<crate::CauseDetails>)]
pub struct ErrorDetails {
    /// `invalid`: the invalid field, parameter or header.
    field: String,
    /// The job's status.
    status: StatusName,
    /// `stale_lease` and `claimed`: the worker that holds the job.
    owner: Option<String>,
    /// `conflict`: why the job can't be claimed.
    why: String,
    /// `drained`: who closed the submissions. `conflict`: the job that waits for this one.
    by: TextOrInteger,
    /// `drained`: why submissions are closed.
    reason: Option<String>,
    /// `drained`: when submissions were closed, in milliseconds since 1970.
    since: i64,
    /// The state that goes with `status`. Absent if the node cannot tell which of two states the job had.
    state: crate::MaybeKnown<crate::JobState>,
    /// `queue_full`: the maximum number of live jobs.
    limit: i64,
    /// `key_expired`: the lowest accepted number. `gone`: the event after which all events are retained.
    oldest: TextOrInteger,
    /// `no_leader`: why there is no leader.
    problem: String,
    /// `not_leader`: the leader.
    leader: LeaderView,
    /// `unavailable`: the unreachable node.
    peer: String,
    /// `no_space`: the nodes whose disks are too full.
    nodes: Vec<FullDisk>,
    /// `invalid` output range: the op.
    op: i64,
    /// `invalid` output range: the attempt.
    attempt: i64,
    /// `invalid` output range: the attempt's lease.
    lease: i64,
    /// `invalid` output range: the total bytes, once the command has finished.
    total: Option<i64>,
    /// `invalid` output range: the next stored byte.
    next: Option<i64>,
    /// `timeout` of a removal: how much output the member still has to copy.
    output_mb: i64,
    /// `timeout` of a transfer or removal: the jobs whose commands have been told to stop.
    interrupted: Vec<JobId>,
    /// `timeout` of a transfer or removal: the longest grace period of those jobs.
    grace_ms: i64,
    /// `timeout` of a transfer or removal: the node that gives up the leadership when those commands have exited.
    leaving: i64,
    /// `conflict`: the number of jobs that the worker holds.
    held: i64,
    /// `conflict`: how long the worker is still presumed alive.
    wait_ms: i64,
}

/// A node with too little disk space.
#[derive(JsonSchema)]
pub struct FullDisk {
    id: i64,
    /// The free space.
    disk_free_mb: i64,
    /// The required free space.
    disk_low_mb: i64,
}

/// Why nothing was submitted.
#[derive(JsonSchema)]
pub struct SubmitRefusal {
    error: ErrorBody,
    /// Present only for a single job.
    #[schemars(transform = schema::optional)]
    results: Vec<SubmitResult>,
}

/// Selects jobs with the conditions of a list request. Without `state`, `status` and `ids`, the selection is the jobs
/// that the action applies to. The field is required even if it is {}.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct Selection {
    /// Job IDs, as numbers or as a comma-separated string.
    ids: Option<SelectedIds>,
    /// Like `ids`, but the action skips the same jobs as in a selection by conditions.
    among: Option<SelectedIds>,
    /// `batch`, `current` or `all`, as in a list request.
    members: Option<String>,
    /// One state or several.
    state: Option<SelectedStates>,
    /// Sweep indexes, as numbers or as a string such as `1-5,7`.
    index: Option<SelectedIds>,
    tenant: Option<String>,
    /// One status or several.
    status: Option<SelectedStatuses>,
    queue: Option<String>,
    group: Option<String>,
    name: Option<String>,
    /// The worker that holds the jobs. With `state` or `status`, also the one that held them last.
    worker: Option<String>,
    unique: Option<String>,
    key: Option<String>,
    /// Words in what the submitter attached, or in the error line.
    words: Option<String>,
    /// Words or a filter expression.
    search: Option<String>,
    /// A filter expression.
    filter: Option<String>,
    /// Includes archived jobs.
    archived: Option<bool>,
    /// Selects only queued jobs.
    unclaimed: Option<bool>,
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
enum SelectedIds {
    Text(String),
    One(i64),
    List(Vec<SelectedId>),
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
enum SelectedId {
    Number(i64),
    Text(String),
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
enum SelectedStatuses {
    Text(String),
    List(Vec<StatusName>),
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
enum SelectedStates {
    Text(String),
    List(Vec<crate::JobState>),
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
pub enum BulkAction {
    Name(BulkVerb),
    WithFields(Verb),
}

/// An action with its fields.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields, transform = schema::add_fields::<ActionFields>)]
pub struct Verb {
    verb: BulkVerb,
}

/// The fields of all bulk actions.
#[derive(JsonSchema)]
pub struct ActionFields {
    /// For cancel.
    kill: Option<bool>,
    /// For cancel.
    after_op: Option<bool>,
    /// For cancel and hold.
    reason: Option<Text>,
    /// For priority.
    priority: Option<Priority>,
    /// For retry: restarts each workflow from this step. Without a state, a status or IDs, only failed jobs are selected.
    from_step: Option<String>,
    /// For retry: accepts the deployed code for the selected workflows that have diverged.
    accept_code: Option<bool>,
    /// For cancel and delete: discards the pending undos of workflows.
    force: Option<bool>,
    /// For edit.
    set: Option<EditRequest>,
}

/// What the node accepts in addition to the fields of `RerunRequest`.
#[derive(JsonSchema)]
pub struct RerunChanges {
    /// Changes to the copy's spec, as in an edit.
    set: Option<EditRequest>,
}

/// A hash of a range of rows, for comparing members.
#[derive(JsonSchema)]
pub struct RowsHash {
    /// The entry after which the rows were read.
    index: i64,
    /// The range number.
    slice: String,
    /// Equal on members with the same rows.
    value: String,
}

#[derive(JsonSchema)]
#[schemars(inline)]
pub struct PolicyNotice {
    /// `archive_age_lowered` or `deletion_delayed`.
    code: String,
    message: String,
}

pub struct TextOrInteger;
schema::implement!(TextOrInteger, |_| json!({ "type": ["string", "integer"] }));

schema::implement!(EditRequest as "Edit", |generator| {
    let description = "A JSON merge patch (RFC 7396) for a job's spec. Null removes a field.";
    let mut patch = schema::merge_patch::<Spec>(generator, description);
    let fields = &mut patch["properties"];
    for only_for_submissions in ["as", "environment", "on_conflict", "unique_until"] {
        fields.as_object_mut().expect("fields").remove(only_for_submissions);
    }
    for fixed in ["delay_ms", "run_at_ms"] {
        fields[fixed]["description"] = "Cannot be changed. Only the job's current value is accepted.".into();
    }
    fields["version"] = json!({
        "description": "The expected job version. If the job has changed, the edit is rejected with `conflict`.",
        "type": "integer",
        "format": "int64",
    });
    fields["from_step"] = json!({
        "description": "Also retries the workflow from this step. New arguments for a workflow require this or `keep_steps`.",
        "type": "string",
    });
    fields["keep_steps"] = json!({
        "description": "Keeps the steps that the workflow has recorded with its old arguments.",
        "type": "boolean",
    });
    // Nested objects are patches too.
    fields["needs"]["anyOf"][0] = generator.subschema_for::<EditNeeds>().into();
    fields["backoff"]["anyOf"][0] = generator.subschema_for::<EditBackoff>().into();
    fields["env"]["additionalProperties"]["type"] = json!(["string", "null"]);
    fields["resources"].as_object_mut().expect("a schema").remove("anyOf");
    fields["resources"]["description"] = "Named resources to change. Null removes a resource.".into();
    fields["resources"]["type"] = json!(["object", "null"]);
    fields["resources"]["additionalProperties"] =
        json!({ "type": ["number", "null"], "minimum": 0.001, "maximum": limits::RESOURCE_AMOUNT_MAX });
    patch
});

struct EditNeeds;
schema::implement!(EditNeeds as "EditNeeds", |generator| {
    schema::merge_patch::<NeedsSpec>(generator, "Changes to the resource requests.")
});

struct EditBackoff;
schema::implement!(EditBackoff as "EditBackoff", |generator| {
    schema::merge_patch::<Backoff>(generator, "Changes to the retry backoff.")
});
