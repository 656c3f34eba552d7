//! Tells a person who started `raftq node` by hand what state the node is in, and what to do next.

use std::time::Duration;

use raftq_common::os::stderr;
use raftq_core::rows::has_initial_settings;
use raftq_raft::{Node, RaftRole};
use tokio::time::{Instant, sleep};

use crate::config::Config;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a state must last before it is reported, unless the node is ready. Within this time, an election completes,
/// and a node with a wiped disk learns that it must stop.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// The address that commands try first if they are given none.
const DEFAULT_SERVER: &str = "127.0.0.1:7401";

#[derive(Clone, Debug, PartialEq, Eq)]
enum NodeState {
    /// The node is forming its cluster or catching up, which needs no action.
    Starting,
    WaitingToBeAdded,
    /// The node cannot form a cluster, for this reason.
    Blocked(String),
    NoLeader {
        members: usize,
    },
    Ready {
        members: usize,
        leader: u64,
        is_paused: bool,
    },
}

/// Reports each lasting state until the node is ready or stops.
pub async fn run(node: Node, config: Config, notes: Vec<String>) {
    let notes: String = notes.iter().map(|note| format!("Warning: {note}\n\n")).collect();
    let mut state = NodeState::Starting;
    let mut since = Instant::now();
    let mut reported = NodeState::Starting;
    let stopped = node.watch_fatal_error();

    while stopped.borrow().is_none() {
        let current = node_state(&node, &config);
        if current != state {
            state = current;
            since = Instant::now();
        }

        let is_ready = matches!(state, NodeState::Ready { .. });
        if state != reported
            && (is_ready || since.elapsed() >= SETTLE_TIME)
            && let Some(text) = describe(&state, &config)
        {
            let data = config.data_dir.display();
            let text = format!("{text}\nData: {data}. Press Ctrl-C to stop the node; it keeps its data.\n\n{notes}");
            // If standard error is not writable, the message has no reader anyway.
            let _dropped = stderr::write_or_drop(text.as_bytes());
            reported = state.clone();
        }

        if is_ready {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn node_state(node: &Node, config: &Config) -> NodeState {
    let status = node.status();
    let members = status.members.len();
    if status.role == RaftRole::Pristine {
        return match node.problem() {
            _ if status.cluster.is_some() => NodeState::Starting,
            _ if config.members.is_empty() => NodeState::WaitingToBeAdded,
            Some(problem) => NodeState::Blocked(problem),
            None => NodeState::Starting,
        };
    }
    let Some(leader) = status.leader else {
        return if members > 1 { NodeState::NoLeader { members } } else { NodeState::Starting };
    };

    let (has_settings, is_paused) =
        node.with_state(|reading| (has_initial_settings(&**reading.rows()), reading.state().is_paused_all()));
    let is_current = if leader.id == node.id() { node.has_taken_over() } else { status.applied >= status.committed };
    if has_settings && is_current && node.is_serving() {
        NodeState::Ready { members, leader: leader.id, is_paused }
    } else {
        NodeState::Starting
    }
}

fn describe(state: &NodeState, config: &Config) -> Option<String> {
    let id = config.id;
    let api = config.advertise.api.as_str();
    let peer = config.advertise.peer.as_str();
    let raftq = if api == DEFAULT_SERVER { "raftq".to_owned() } else { format!("raftq --server {api}") };

    let text = match state {
        NodeState::Starting => return None,
        NodeState::WaitingToBeAdded => format!(
            "Node {id} is waiting to be added to a cluster. In another terminal:\n\n  \
             raftq cluster add {id} --api {api} --peer {peer} --promote\n"
        ),
        NodeState::Blocked(problem) => format!("Node {id} is not ready: {problem}"),
        NodeState::NoLeader { members } => format!(
            "Node {id} is one of {members} members, but the cluster has no leader. Start the other nodes. If they are \
             permanently lost, run `{raftq} cluster recover`."
        ),
        NodeState::Ready { members, leader, is_paused } => {
            let membership = match members {
                1 => String::new(),
                _ => format!("Node {id} is one of {members} members, and node {leader} is the leader. "),
            };
            let (queue, command) = if *is_paused {
                ("All queues are paused.", "resume --all")
            } else {
                ("The queue is ready.", "submit --follow echo hello")
            };

            let scheme = if config.tls.is_some() { "https" } else { "http" };
            format!(
                "{membership}{queue} In another terminal:\n\n  {raftq} {command}\n  {raftq} status\n\n\
                 The web page: {scheme}://{api}/"
            )
        }
    };
    Some(text)
}
