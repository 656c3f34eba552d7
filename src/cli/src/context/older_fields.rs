//! Reads jobs from a node of 0.15.0, which rejects the fields `outcome` and `arguments`.
//!
//! During a rolling upgrade, jobs run the new CLI before the nodes restart. Such a node has a result only in `ops`,
//! which is too large to request from every node.

use raftq_api::{JobRecord, endpoints::Endpoint};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::request::Request;
use crate::error::CliError;

/// Sends a request for one job or a page of jobs. If the node rejects the fields, requests their substitutes.
pub(super) async fn read<'a, E: Endpoint, T: DeserializeOwned>(
    fields: Option<String>,
    request: impl Fn(Option<String>) -> Request<'a, E>,
) -> Result<T, CliError> {
    match request(fields.clone()).send_as().await {
        Err(failure) if failure.rejects_fields() => {}
        response => return response,
    }

    let response = request(fields.as_deref().map(substitute)).send_json().await?;
    Ok(with_outcomes(response).and_then(serde_json::from_value).map_err(anyhow::Error::from)?)
}

/// Nodes ignore a repeated field. A request for `arguments` alone has no substitute, and fails again.
fn substitute(fields: &str) -> String {
    let has_params = fields.split(',').any(|name| name == "params");
    let names = fields.split(',').map(|name| match name {
        "outcome" => "ops",
        "arguments" if has_params => "params",
        other => other,
    });
    names.collect::<Vec<_>>().join(",")
}

fn with_outcomes(mut response: Value) -> Result<Value, serde_json::Error> {
    match response.get_mut("jobs").and_then(Value::as_array_mut) {
        Some(jobs) => jobs.iter_mut().try_for_each(add_outcome)?,
        None => add_outcome(&mut response)?,
    }
    Ok(response)
}

fn add_outcome(job: &mut Value) -> Result<(), serde_json::Error> {
    let record = JobRecord::deserialize(&*job)?;
    if let Some(last) = record.ops.len().checked_sub(1) {
        let error = record.last_attempt().and_then(|attempt| attempt.error.as_deref());
        let result = job["ops"][last]["result"].clone();
        job["outcome"] = json!({ "result": result, "error": error });
    }
    Ok(())
}
