//! Fetches the cluster's health. The nodes evaluate it, so the web UI shows the same messages.

use raftq_api::{ClusterStatus, HealthLevel, HealthProblemView, HealthResponse, endpoints::ShowHealth};
use raftq_client::{ClientError, PATIENCE_DEFAULT};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{context::CliContext, error::CliError};

/// Returns the leader's health report, which is the most complete, and falls back to any node. The report is the
/// JSON of a [`HealthResponse`], because `--json` also prints the fields that newer nodes add.
pub async fn fetch_health(context: &CliContext, cluster: &ClusterStatus) -> Result<Value, CliError> {
    let leader = cluster.leader.as_ref().map(|leader| leader.api.as_str()).filter(|_| !context.is_local());
    if let Some(leader) = leader
        && let Ok(health) =
            query_node(context, leader, context.deadline().min(Instant::now() + super::LEADER_TIMEOUT)).await
    {
        return Ok(health);
    }
    match context.request(ShowHealth).send_json().await {
        Err(failure) if failure.rejection().is_some_and(|refusal| refusal.code == "not_found") => {
            Ok(legacy_health(cluster))
        }
        response => response,
    }
}

async fn query_node(context: &CliContext, server: &str, deadline: Instant) -> Result<Value, ClientError> {
    context.client.for_node(server, PATIENCE_DEFAULT)?.endpoint(ShowHealth).deadline(deadline).send_raw().await?.json()
}

/// Derives a report from the cluster status, because older nodes do not evaluate health.
fn legacy_health(cluster: &ClusterStatus) -> Value {
    let text = "The health is unknown, because the nodes run a version that does not report it.";
    let known = [&cluster.problem, &cluster.clock_problem].into_iter().flatten();
    let known = known.map(|problem| HealthProblemView::warning("cluster", format!("{problem}.")));
    let unknown = HealthProblemView::warning("unknown", text.to_owned());
    let problems: Vec<HealthProblemView> = std::iter::once(unknown).chain(known).collect();
    json!({ "level": HealthLevel::Warning, "text": text, "problems": problems })
}

/// Returns a message for each problem, most severe first.
pub fn problem_messages(health: &HealthResponse) -> Vec<&str> {
    health.problems.iter().map(|problem| problem.text.as_str()).collect()
}

/// Returns all problem messages, or the summary if there are no problems.
pub fn health_messages(health: &HealthResponse) -> String {
    let texts = problem_messages(health);
    if texts.is_empty() { health.text.clone() } else { texts.join(" ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_nodes_are_not_reported_as_healthy() {
        let cluster =
            ClusterStatus { clock_problem: Some("node 2 is 9 s ahead".to_owned()), ..ClusterStatus::default() };
        let health: HealthResponse = serde_json::from_value(legacy_health(&cluster)).unwrap();
        assert_eq!(health.level, HealthLevel::Warning);
        let expected =
            "The health is unknown, because the nodes run a version that does not report it. node 2 is 9 s ahead.";
        assert_eq!(health_messages(&health), expected);
    }
}
