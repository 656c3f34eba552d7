//! Collects the requests that failed authentication or would fail it. Each node records only the requests that it
//! received, so this module queries all nodes.

use std::{collections::BTreeMap, time::Duration};

use raftq_api::{DenialCountView, endpoints::ShowAuth};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{context::CliContext, error::CliError, requests::decoded::Decoded};

/// Returns the `GET /v1/auth` response with the rejections of all known nodes. The response stays JSON, because
/// `--json` also prints the fields that newer nodes add.
pub async fn fetch_cluster_denials(context: &CliContext) -> Result<Value, CliError> {
    let Decoded { raw: mut response, typed: auth } = context.request(ShowAuth).send_decoded().await?;
    if auth.refused.is_none() || context.is_local() {
        return Ok(response);
    }
    let servers = context.servers();
    let mut lists = Vec::new();
    for (server, outcome) in servers.iter().zip(context.query_each_node(&servers, &ShowAuth, Duration::ZERO).await) {
        match outcome {
            Ok(mut outcome) => lists.push(outcome["refused"].take()),
            Err(error) => context.output.note(&format!("cannot list the requests that {server} denied: {error}")),
        }
    }
    response["refused"] = merge_denials(&lists);
    Ok(response)
}

/// One entry for each request, with the sum of its counts.
fn merge_denials(lists: &[Value]) -> Value {
    let mut requests: BTreeMap<String, (&Value, DenialCountView)> = BTreeMap::new();
    for entry in lists.iter().filter_map(Value::as_array).flatten() {
        let request = &entry["request"];
        let times = DenialCountView::deserialize(&entry["times"]).unwrap_or_default();
        let (_, total) = requests.entry(request.to_string()).or_insert((request, DenialCountView::default()));
        total.count += times.count;
        total.last_at = total.last_at.max(times.last_at);
    }
    requests.into_values().map(|(request, times)| json!({ "request": request, "times": times })).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_denial_on_two_nodes_is_merged() {
        let entry = |user: &str, count: u64, last: u64| json!({ "request": { "user": user }, "times": { "count": count, "last_at": last } });
        let lists = [json!([entry("ann", 2, 7), entry("bob", 1, 1)]), Value::Null, json!([entry("ann", 3, 5)])];
        assert_eq!(merge_denials(&lists), json!([entry("ann", 5, 7), entry("bob", 1, 1)]));
    }
}
