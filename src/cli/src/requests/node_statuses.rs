//! Queries the status of all configured nodes, because the first node to respond may be partitioned or uninitialized.

use std::{collections::BTreeSet, time::Duration};

use raftq_api::{ClusterStatus, MemberView, endpoints::ShowCluster};
use raftq_client::ClientError;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::decoded::Decoded;
use crate::{context::CliContext, error::CliError};

const RELAY_TIMEOUT: Duration = Duration::from_secs(1);

/// One node's response or error.
struct NodeResponse {
    server: String,
    response: Result<Decoded<ClusterStatus>, String>,
}

/// The combined responses of all nodes.
pub struct NodeStatuses {
    /// The response of the leader that a majority follows, because only that node knows which members lag. Without such
    /// a leader, this is the response of the best-informed node.
    pub status: ClusterStatus,
    /// `status` as the node sent it, for `--json`.
    pub raw: Value,
    /// Warnings about nodes that are unreachable or disagree with `status`.
    pub remarks: Vec<String>,
    /// The distinct security notes of all nodes.
    pub notes: BTreeSet<String>,
    /// One entry for each node, for `--json`.
    pub queried_nodes: Vec<Value>,
}

pub async fn collect_statuses(context: &CliContext) -> Result<NodeStatuses, CliError> {
    let queries_others = !context.is_local() && !context.uses_admin_socket();
    let mut nodes = if queries_others { query_all(context, &context.servers()).await } else { Vec::new() };
    if !nodes.iter().any(|node| node.response.is_ok()) {
        // A node may be starting, so retry with the full timeout. If that fails, the error includes a hint.
        let response = fetch_status(context).await?;
        nodes = vec![NodeResponse { server: context.client.current(), response: Ok(response) }];
    }

    if queries_others {
        query_unlisted_leader(context, &mut nodes).await;
    }
    if !context.is_local() {
        query_leader_through_follower(context, &mut nodes).await;
    }

    let Some(Decoded { typed: status, raw }) = most_authoritative(&nodes).cloned() else {
        return Err(CliError::usage("no node was queried"));
    };
    if queries_others {
        query_unlisted_members(context, &status, &mut nodes).await;
    }

    let mut remarks: Vec<String> = nodes.iter().filter_map(|node| node_warning(node, &status)).collect();
    let setup: BTreeSet<String> = received(&nodes).flat_map(|node| node.remarks.iter().cloned()).collect();
    remarks.extend(setup);

    let notes = received(&nodes).flat_map(|node| &node.notes).map(|note| note.message.clone()).collect();
    Ok(NodeStatuses { status, raw, remarks, notes, queried_nodes: nodes.iter().map(queried_node_json).collect() })
}

/// Reads the status of one node, which needs no leader.
pub async fn fetch_status(context: &CliContext) -> Result<Decoded<ClusterStatus>, CliError> {
    Ok(context.client.endpoint(ShowCluster).deadline(context.deadline()).local().send_raw().await?.json()?)
}

/// Reads the status of a member through the node at `server`.
pub async fn fetch_relayed_status(context: &CliContext, server: &str, member: u64) -> Option<Decoded<ClusterStatus>> {
    let client = context.client.for_member(server, Duration::ZERO).ok()?;
    let call = client.endpoint(ShowCluster).deadline(context.deadline().min(Instant::now() + RELAY_TIMEOUT)).local();
    let answer = call.map_call(|call| call.relayed_to(member)).send_raw().await.ok()?;
    answer.json::<Decoded<ClusterStatus>>().ok().filter(|status| status.id == member)
}

async fn query_all(context: &CliContext, servers: &[String]) -> Vec<NodeResponse> {
    // Do not retry: a node that rejects the connection is treated as unreachable.
    let responses = context.query_each_node(servers, &ShowCluster, Duration::ZERO).await;
    let cause = |error| match error {
        ClientError::Unreachable { cause, .. } | ClientError::Timeout { cause, .. } => cause,
        error => error.to_string(),
    };
    let node_response = |(server, response): (&String, Result<Value, ClientError>)| NodeResponse {
        server: server.clone(),
        response: response
            .map_err(cause)
            .and_then(|raw| Decoded::new(raw).map_err(|error| format!("cannot decode its status: {error}"))),
    };
    servers.iter().zip(responses).map(node_response).collect()
}

/// Returns the statuses of the nodes that responded.
fn received(nodes: &[NodeResponse]) -> impl Iterator<Item = &Decoded<ClusterStatus>> {
    nodes.iter().filter_map(|node| node.response.as_ref().ok())
}

/// Also queries the leader if it is not in the server list, which may predate the leader's membership.
async fn query_unlisted_leader(context: &CliContext, nodes: &mut Vec<NodeResponse>) {
    let Some(best) = most_authoritative(nodes).filter(|best| !best.is_leader()) else { return };
    if let Some(api) = best.leader.as_ref().map(|leader| leader.api.clone())
        && !nodes.iter().any(|node| node.server == api)
    {
        nodes.extend(query_all(context, &[api]).await);
    }
}

/// Only the leader knows which members are healthy, and a tunnel or the admin socket might lead only to a follower.
async fn query_leader_through_follower(context: &CliContext, nodes: &mut Vec<NodeResponse>) {
    let Some(best) = most_authoritative(nodes) else { return };
    let Some(leader) = best.leader.clone() else { return };
    if received(nodes).any(|node| node.id == leader.id) {
        return;
    }

    let follower = nodes.iter().find(|node| node.response.as_ref().is_ok_and(|status| status.id == best.id));
    let Some(server) = follower.map(|node| node.server.clone()) else { return };
    if let Some(status) = fetch_relayed_status(context, &server, leader.id).await {
        let configured = context.servers();
        nodes.retain(|node| {
            node.server != leader.api || configured.contains(&node.server) || has_wrong_certificate(node)
        });
        nodes.push(NodeResponse { server: leader.api, response: Ok(status) });
    }
}

/// Also queries members that are not in the server list. A member that the leader cannot reach may know the cause. For
/// the other members, only the certificate matters: a certificate for the wrong address breaks clients as soon as that
/// node becomes the leader.
async fn query_unlisted_members(context: &CliContext, status: &ClusterStatus, nodes: &mut Vec<NodeResponse>) {
    let known: BTreeSet<&str> = nodes.iter().map(|node| node.server.as_str()).collect();
    let members = &status.members;
    let is_reached = |api: &str| members.iter().any(|member| member.api == api && member.reachable == Some(true));
    let uses_tls = status.tls.is_some();
    let unlisted = members.iter().map(|member| member.api.as_str()).filter(|api| !known.contains(api));
    let addresses: Vec<String> = unlisted.filter(|api| uses_tls || !is_reached(api)).map(str::to_owned).collect();
    let responses = query_all(context, &addresses).await.into_iter();
    nodes.extend(responses.filter(|node| !is_reached(&node.server) || has_wrong_certificate(node)));
}

fn has_wrong_certificate(node: &NodeResponse) -> bool {
    node.response.as_ref().is_err_and(|cause| cause.contains("its certificate"))
}

/// Returns the response of the best-informed node. The first choice is the leader with the highest term that a majority
/// follows, then a node that knows a leader, and then a member that knows why there is no leader.
fn most_authoritative(nodes: &[NodeResponse]) -> Option<&Decoded<ClusterStatus>> {
    // Followers may still report a partitioned leader as their leader.
    let is_cut_off = |id: u64| received(nodes).any(|node| node.id == id && node.leader.is_none());
    received(nodes).max_by_key(|node| {
        let status = &node.typed;
        let follows = status.leader.as_ref().is_some_and(|leader| !is_cut_off(leader.id));
        let term = if follows { status.term } else { 0 };
        let leads = follows && status.is_leader();
        (follows, term, leads, !status.is_pristine(), status.problem.is_some(), status.applied)
    })
}

/// The default node addresses. A machine may run only the first node.
const SERVERS: [&str; 3] = ["127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403"];

/// Returns a warning if the node is unreachable or disagrees with `status`.
fn node_warning(node: &NodeResponse, status: &ClusterStatus) -> Option<String> {
    let members = &status.members;
    let server = &node.server;
    let response = match &node.response {
        Ok(response) => &response.typed,
        Err(cause) => return unreachable_warning(server, cause, members),
    };

    let name = format!("node {} at {server}", response.id);
    let why = response.problem.as_ref().map_or_else(String::new, |problem| format!(": {problem}"));
    if response.is_pristine() && !status.is_pristine() {
        return Some(format!("{name} belongs to no cluster{why}"));
    }
    if response.cluster != status.cluster {
        return None;
    }
    if status.leader.is_some() && response.leader.is_none() {
        return Some(format!("{name} has no known leader{why}"));
    }
    let is_unreachable = |member: &&MemberView| member.id == response.id && member.reachable == Some(false);
    members.iter().find(is_unreachable).map(|_| format!("{name} responds to this command, but not to the leader"))
}

fn unreachable_warning(server: &str, cause: &str, members: &[MemberView]) -> Option<String> {
    let member = members.iter().find(|member| member.api == server);
    if member.is_none() && !members.is_empty() && SERVERS.contains(&server) {
        return None;
    }

    let name = member.map_or_else(|| "the node".to_owned(), |member| format!("node {}", member.id));
    if member.is_some_and(|member| member.reachable == Some(true)) {
        return Some(format!("{name} at {server} is up, but this machine cannot connect to it: {cause}"));
    }
    Some(format!("{name} at {server} is not responding: {cause}"))
}

fn queried_node_json(node: &NodeResponse) -> Value {
    match &node.response {
        Ok(Decoded { typed: status, .. }) => json!({
            "server": node.server,
            "id": status.id,
            "cluster": status.cluster,
            "role": status.role,
            "term": status.term,
            "leader": status.leader,
            "problem": status.problem,
        }),
        Err(cause) => json!({ "server": node.server, "error": cause }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(server: &str, id: u64, role: &str, term: u64, leader: Option<u64>) -> NodeResponse {
        let leader = leader.map(|id| json!({ "id": id }));
        let response = json!({
            "id": id, "role": role, "term": term, "leader": leader, "cluster": (role != "pristine").then_some("c"),
            "members": [{ "id": 1, "api": "a:1", "reachable": true }, { "id": 3, "api": "c:3", "reachable": false }],
        });
        NodeResponse { server: server.to_owned(), response: Ok(Decoded::new(response).unwrap()) }
    }

    #[test]
    fn status_prefers_leader_with_a_majority() {
        for (nodes, expect) in [
            (vec![view("a:1", 1, "pristine", 0, None), view("b:2", 2, "leader", 5, Some(2))], 2),
            (vec![view("a:1", 1, "leader", 4, Some(1)), view("b:2", 2, "leader", 5, Some(2))], 2),
            (vec![view("a:1", 1, "leader", 9, None), view("b:2", 2, "follower", 5, Some(3))], 2),
            (vec![view("a:1", 1, "follower", 5, Some(2)), view("b:2", 2, "leader", 5, Some(2))], 2),
            (vec![view("a:1", 1, "pristine", 0, None), view("b:2", 2, "candidate", 5, None)], 2),
            (vec![view("a:1", 1, "follower", 5, Some(2)), view("b:2", 2, "leader", 5, None)], 2),
        ] {
            assert_eq!(most_authoritative(&nodes).expect("some answered").id, expect);
        }
    }

    #[test]
    fn warnings_identify_differing_nodes_and_cause() {
        let leader = view("a:1", 1, "leader", 5, Some(1));
        let status = &leader.response.as_ref().expect("it answered").typed;
        let unreachable = NodeResponse { server: "c:3".into(), response: Err("Connection refused".into()) };
        for (node, expect) in [
            (&leader, None),
            (&unreachable, Some("node 3 at c:3 is not responding: Connection refused")),
            (&NodeResponse { server: SERVERS[2].into(), response: Err("Connection refused".into()) }, None),
            (&view("b:2", 2, "pristine", 0, None), Some("node 2 at b:2 belongs to no cluster")),
            (&view("b:2", 2, "follower", 5, None), Some("node 2 at b:2 has no known leader")),
            (
                &view("c:3", 3, "follower", 5, Some(1)),
                Some("node 3 at c:3 responds to this command, but not to the leader"),
            ),
        ] {
            assert_eq!(node_warning(node, status).as_deref(), expect);
        }
    }
}
