//! Reads a node's Prometheus metrics.

use std::str::FromStr;

use super::{client::Call, cluster::Cluster, node::Node};

/// Returns a metric of one node, or `None` if the node does not report it. Retries until the node responds.
pub fn metric(cluster: &Cluster, node: &Node, name: &str) -> Option<u64> {
    parse_sample(&cluster.client_of(node).get("/metrics").text, name)
}

/// Returns a metric of one node, or 0 if the node does not respond or does not report it.
pub fn metric_or_zero(cluster: &Cluster, node: &Node, name: &str) -> usize {
    let response = cluster.client_of(node).once(&node.api, &Call::get("/metrics"));
    response.ok().and_then(|answer| parse_sample(&answer.text, name)).unwrap_or(0)
}

fn parse_sample<T: FromStr>(text: &str, name: &str) -> Option<T> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}
