//! Fetches the cluster's health. The nodes evaluate it, so the web UI shows the same messages.

use raftq_api::{ClusterStatus, HealthResponse, endpoints::ShowHealth};
use raftq_client::{ClientError, PATIENCE_DEFAULT};
use serde_json::Value;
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
    context.request(ShowHealth).send_json().await
}

async fn query_node(context: &CliContext, server: &str, deadline: Instant) -> Result<Value, ClientError> {
    context
        .client
        .for_member(server, PATIENCE_DEFAULT)?
        .endpoint(ShowHealth)
        .deadline(deadline)
        .send_raw()
        .await?
        .json()
}

/// Returns a message for each problem, most severe first.
pub fn problem_messages(health: &HealthResponse) -> Vec<&str> {
    health.problems.iter().map(|problem| problem.text.as_str()).collect()
}

/// Returns all problem messages as paragraphs, or the summary if there are no problems.
///
/// A message that ends with a job's error instead of a period ends its paragraph, so that the next message is not
/// mistaken for a part of the error.
pub fn health_paragraphs(health: &HealthResponse) -> Vec<String> {
    let texts = problem_messages(health);
    if texts.is_empty() {
        return vec![health.text.clone()];
    }
    texts.split_inclusive(|text| !text.ends_with('.')).map(|paragraph| paragraph.join(" ")).collect()
}

#[cfg(test)]
mod tests {
    use raftq_api::HealthProblemView;

    use super::*;

    #[test]
    fn join_problems_after_an_error_line_starts_a_paragraph() {
        let problems = ["The most common error is: 503", "1 job failed.", "Queue etl is paused."];
        let problems = problems.map(|text| HealthProblemView::warning("test", text.to_owned())).into();
        let health = HealthResponse { text: "All is well.".to_owned(), problems, ..HealthResponse::default() };
        assert_eq!(health_paragraphs(&health), ["The most common error is: 503", "1 job failed. Queue etl is paused."]);
    }
}
