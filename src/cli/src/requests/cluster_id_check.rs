//! Warns if the configured nodes belong to different clusters, for example after a node was initialized separately by
//! mistake.

use std::{collections::BTreeMap, pin::pin, time::Duration};

use raftq_client::Client;
use tokio::time::timeout;

use crate::output::Console;

/// How long to wait for the responses after the command finishes. They have almost always arrived by then.
const TIMEOUT: Duration = Duration::from_millis(50);

/// Runs a command, and prints a warning if its nodes belong to different clusters.
pub async fn with_cluster_id_check<T>(client: Client, output: Console, command: impl Future<Output = T>) -> T {
    let mut command = pin!(command);
    let mut lookup = pin!(client.clusters());
    tokio::select! {
        outcome = command.as_mut() => {
            if let Ok(clusters) = timeout(TIMEOUT, lookup).await {
                warn(output, &clusters);
            }
            outcome
        }
        clusters = lookup.as_mut() => {
            warn(output, &clusters);
            command.await
        }
    }
}

fn warn(output: Console, clusters: &BTreeMap<String, Vec<String>>) {
    if clusters.len() > 1 {
        output.note(&warning(clusters));
    }
}

fn warning(clusters: &BTreeMap<String, Vec<String>>) -> String {
    let descriptions: Vec<String> = clusters.iter().map(|(id, nodes)| format!("{id} ({})", nodes.join(", "))).collect();
    format!(
        "the nodes that were named belong to different clusters: {}. This command may have gone to either: name the nodes of one \
         cluster only, with --server or RAFTQ_SERVER",
        descriptions.join(" and ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_lists_each_cluster_and_its_nodes() {
        let cluster = |id: &str, nodes: &[&str]| (id.to_owned(), nodes.iter().map(ToString::to_string).collect());
        let text = warning(&BTreeMap::from([cluster("aa", &["a:1", "b:1"]), cluster("bb", &["c:1"])]));
        assert!(text.contains("different clusters: aa (a:1, b:1) and bb (c:1)."), "{text}");
    }
}
