//! Bulk operations, which apply one action to jobs selected by their properties. Each call handles a bounded chunk.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{applied, command::Command, ids::JobId, limits, refusal::Refusal};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, value::RawValue};

use super::job_actions::{
    CancelRequest, DeleteRequest, HoldRequest, JobAnswer, JobBrief, Nothing, PriorityRequest, RetryRequest,
};
#[cfg(test)]
use crate::openapi::{schema, untyped};
use crate::{Patch, error::ErrorBody, json::decode::decode};

/// An action on many jobs. The action's fields can be at the top level or inside `do`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Bulk"))]
#[cfg_attr(test, schemars(transform = schema::add_fields::<untyped::ActionFields>))]
pub struct BulkRequest {
    #[serde(rename = "do")]
    #[cfg_attr(test, schemars(with = "untyped::BulkAction"))]
    pub act: BulkDo,
    /// Accepts the same keys as the query string of a list request. Without a state, a status or IDs, it selects the
    /// jobs that the action applies to: finished jobs for archive, all jobs for delete, and live jobs otherwise. The field
    /// is required even if it is `{}`, so that a client cannot delete all jobs by forgetting it.
    #[cfg_attr(test, schemars(with = "untyped::Selection"))]
    pub select: Map<String, Value>,
    /// The maximum number of jobs to change, oldest first. Without it, a delete starts with the newest jobs and changes
    /// more where older jobs depend on newer ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = 1, max = 1_000), extend("default" = 1_000)))]
    pub limit: Option<usize>,
    /// `next` of the previous response, or a job ID to select only newer jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Only counts the jobs.
    #[serde(default)]
    pub dry_run: bool,
    /// Makes a dry run also return `ids`, `rejected_ids` and `first_rejection`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub list_ids: bool,
}

/// The fields that belong to the bulk request itself rather than to its action.
const FIELDS: [&str; 6] = ["do", "select", "limit", "after", "dry_run", "list_ids"];

/// Decodes a bulk request. The action's fields can be inside `do` or at the top level, as in
/// `{"do": "cancel", "kill": true, "select": {...}}`.
pub fn decode_bulk(body: &[u8]) -> Result<BulkRequest, Refusal> {
    let mut written: Map<String, Value> = decode(body)?;
    let names = written.keys().filter(|name| !FIELDS.contains(&name.as_str())).cloned().collect::<Vec<_>>();
    let beside: Vec<_> = names.into_iter().filter_map(|name| written.remove_entry(&name)).collect();
    let mut request: BulkRequest = decode(&serde_json::to_vec(&written).expect("JSON values encode"))?;
    if !beside.is_empty() {
        request.act = request.act.with(beside);
    }
    Ok(request)
}

/// `"retry"`, or `{"verb": "cancel", "kill": true}` with the fields of the verb's own request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "expected an action such as `\"retry\"`, or an object with `\"verb\"` and the action's fields"
)]
pub enum BulkDo {
    Verb(String),
    With(Map<String, Value>),
    /// The action, with the fields that were given at the top level of the request.
    #[serde(skip)]
    Beside(String, Map<String, Value>),
}

type RawFields = BTreeMap<String, Box<RawValue>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EditAction {
    set: Box<RawValue>,
}

impl Patch {
    /// Reads the `set` field of a bulk edit or a rerun.
    #[doc(hidden)]
    pub fn read_set(set: &RawValue) -> Result<Self, Refusal> {
        let in_set = |field: &str| if field == "body" { "set".to_owned() } else { format!("set.{field}") };
        let patch = Self::read(set.get().as_bytes()).map_err(|refusal| refusal.rename_field(in_set))?;
        match patch.version {
            Some(_) => Err(Refusal::invalid("set.version", "applies only to PATCH /v1/jobs/{id}; omit it")),
            None => Ok(patch),
        }
    }
}

impl BulkDo {
    fn with(self, more: Vec<(String, Value)>) -> Self {
        match self {
            BulkDo::Verb(verb) => BulkDo::Beside(verb, Map::from_iter(more)),
            BulkDo::With(mut fields) => {
                fields.extend(more);
                BulkDo::With(fields)
            }
            BulkDo::Beside(verb, mut fields) => {
                fields.extend(more);
                BulkDo::Beside(verb, fields)
            }
        }
    }

    /// Returns the action's name. `kick`, `retry` and `unhold` have the same command, but select different jobs.
    pub fn verb(&self) -> Option<&str> {
        match self {
            BulkDo::Verb(verb) | BulkDo::Beside(verb, _) => Some(verb),
            BulkDo::With(fields) => fields.get("verb")?.as_str(),
        }
    }

    /// Returns the changes if the action is `edit`. They are read from the request's `body` again, because a [`Value`]
    /// would round the user's numbers.
    #[doc(hidden)]
    pub fn patch(&self, body: &[u8]) -> Result<Option<Patch>, Refusal> {
        if self.verb() != Some("edit") {
            return Ok(None);
        }
        let outer: RawFields = decode(body)?;
        let inner = outer.get("do").and_then(|action| serde_json::from_str(action.get()).ok());
        let mut fields: RawFields = inner.unwrap_or_default();
        fields.remove("verb");
        fields.extend(outer.into_iter().filter(|(name, _)| !FIELDS.contains(&name.as_str())));
        let EditAction { set } = decode(&serde_json::to_vec(&fields).expect("JSON text encodes"))?;
        Patch::read_set(&set).map(Some)
    }

    /// Removes and returns the `from_step` of a retry, which leaves the plain retry that selects the jobs.
    #[doc(hidden)]
    pub fn take_from_step(&mut self) -> Result<Option<Arc<str>>, Refusal> {
        let is_retry = self.verb() == Some("retry");
        let (field, accepts_code) = match self {
            BulkDo::With(fields) | BulkDo::Beside(_, fields) if is_retry => {
                (fields.remove_entry("from_step"), fields.get("accept_code") == Some(&Value::Bool(true)))
            }
            _ => return Ok(None),
        };

        let RetryRequest { from_step, .. } =
            decode(&serde_json::to_vec(&Map::from_iter(field)).expect("JSON values encode"))?;
        if let Some(step) = &from_step {
            limits::check_name("from_step", step)?;
            if accepts_code {
                return Err(Refusal::invalid("accept_code", "expected from_step or accept_code, not both"));
            }
        }
        Ok(from_step)
    }

    /// The command that applies the verb to these jobs. `edit` has no such command.
    pub fn command(&self, ids: Vec<JobId>) -> Result<Command, Refusal> {
        match self {
            BulkDo::Verb(verb) => {
                build_command(verb, &Map::new(), ids).map_err(|refusal| refusal.rename_field(top_level_field_name))
            }
            BulkDo::Beside(verb, fields) => {
                build_command(verb, fields, ids).map_err(|refusal| refusal.rename_field(top_level_field_name))
            }
            BulkDo::With(fields) => {
                let mut fields = fields.clone();
                let Some(Value::String(verb)) = fields.remove("verb") else {
                    return Err(Refusal::invalid("do.verb", "expected the name of an action"));
                };
                build_command(&verb, &fields, ids)
                    .map_err(|refusal| refusal.rename_field(|field| format!("do.{field}")))
            }
        }
    }
}

/// Returns the name of an invalid field as the client wrote it. In this form, `do` itself holds the action.
fn top_level_field_name(field: &str) -> String {
    if field == "verb" { "do".to_owned() } else { field.to_owned() }
}

fn build_command(verb: &str, fields: &Map<String, Value>, ids: Vec<JobId>) -> Result<Command, Refusal> {
    let fields = &serde_json::to_vec(fields).expect("JSON values encode");
    Ok(match verb {
        "cancel" => {
            let request: CancelRequest = decode(fields)?;
            Command::Cancel { ids, how: request.how()?, reason: request.reason }
        }
        "hold" => Command::Hold { ids, reason: decode::<HoldRequest>(fields)?.reason },
        "priority" => Command::Priority { ids, priority: decode::<PriorityRequest>(fields)?.priority.into() },
        "retry" if decode::<RetryRequest>(fields)?.accept_code => Command::AcceptCode { ids },
        "retry" => Command::Requeue { ids },
        "kick" | "unhold" => decode::<Nothing>(fields).map(|_| Command::Requeue { ids })?,
        "archive" => decode::<Nothing>(fields).map(|_| Command::Archive { ids })?,
        "delete" => decode::<DeleteRequest>(fields)?.into_command(ids),
        other => {
            let message = format!(
                "invalid action '{other}': expected one of cancel, retry, hold, unhold, priority, edit, archive, delete"
            );
            return Err(Refusal::invalid("verb", message));
        }
    })
}

/// The results of one chunk, counted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct BulkAnswer {
    /// The number of selected jobs.
    pub matched: u64,
    pub changed: u64,
    /// The number of jobs that needed no change.
    pub unchanged: u64,
    pub refused: u64,
    /// The first 100 rejections.
    pub refusals: Vec<BulkRefusal>,
    /// For `retry`: the number of selected jobs that were skipped because they are on hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped_on_hold: Option<u64>,
    /// For a dry run: the number of selected jobs that the action would change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub would_change: Option<u64>,
    /// For a cancel: the other jobs that end too, because they depend on a canceled job. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependents: Vec<JobId>,
    /// The `after` field for the next request, or null at the end.
    pub next: Option<String>,
    /// For `retry`: the number of selected jobs that were skipped because a parent workflow has received
    /// their failure. Omitted if 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped_children: Option<u64>,
    /// For `retry` and `delete` without `limit`: the number of matching jobs that were skipped because they are
    /// archived. Omitted if 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped_archived: Option<u64>,
    /// For `retry` without `limit`, states or statuses: the number of matching jobs that were skipped because they
    /// have finished as failed or canceled. Omitted if 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped_finished: Option<u64>,
    /// For `retry`: the number of selected jobs that were skipped because another job has taken their place.
    /// Omitted if 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped_replaced: Option<u64>,
    /// For `retry` without states or statuses: the number of selected jobs that were skipped because their start
    /// time has not come. Omitted if 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped_scheduled: Option<u64>,
    /// True if `skipped_archived` and `skipped_finished` are lower bounds. Otherwise omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped_is_partial: Option<bool>,
    /// For `delete`: the number of deleted jobs that started a workflow which goes on as another job. Omitted if 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continued_workflows: Option<u64>,
    /// For a dry run: the number of selected jobs for which the action would be rejected. Omitted if 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub would_refuse: Option<u64>,
    /// For a dry run with `list_ids`: the selected jobs for which the action would not be rejected. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ids: Vec<JobId>,
    /// For a dry run with `list_ids`: the other selected jobs. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rejected_ids: Vec<JobId>,
    /// For a dry run with `list_ids`: the message of the first rejection. Omitted if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_rejection: Option<String>,
}

/// The results of a bulk action.
///
/// This is the response to a request that lists job IDs. It includes a result for each job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "BulkAnswer"))]
pub struct NamedAnswer {
    #[serde(flatten)]
    pub counts: BulkAnswer,
    /// Present only if the request lists job IDs: each job's `id`, `ok`, `changed`, `job` and `error`.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "Vec<schema::Object>", transform = schema::optional))]
    pub results: Vec<BulkResult>,
}

/// The result for one job of a request that lists job IDs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BulkResult {
    pub id: JobId,
    pub ok: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobBrief>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorBody>,
}

/// Why one job was not changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Refusal"))]
pub struct BulkRefusal {
    pub id: JobId,
    /// An error code.
    pub code: String,
    pub message: String,
}

impl BulkResult {
    pub fn new(id: JobId, result: &Result<applied::JobBrief, Refusal>) -> Self {
        match result {
            Ok(brief) => {
                let JobAnswer { job, changed, .. } = JobAnswer::from(*brief);
                Self { id, ok: true, changed: Some(changed), job: Some(job), error: None }
            }
            Err(refusal) => Self { id, ok: false, changed: None, job: None, error: Some(refusal.into()) },
        }
    }
}
