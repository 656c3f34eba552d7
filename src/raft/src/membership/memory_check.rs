//! Reports the members whose memory cannot hold the live jobs that the cluster allows.

use futures::future::join_all;

use crate::{memory::NodeMemory, node_core::NodeCore, rpc::message::RpcKind};

impl NodeCore {
    pub(super) async fn memory_warnings(&self) -> Vec<String> {
        // Below this node's own level, a member may run a version that cannot decode the request.
        let can_ask = self.replica.summary().feature_level >= self.replica.supported_level;
        let membership = self.membership();
        let others = membership.membership().nodes().filter(|(id, _)| can_ask && **id != self.options.id);
        let calls =
            others.map(|(&id, _)| async move { Some((id, self.call_briefly(id, RpcKind::Memory, &()).await?)) });
        let members = join_all(calls).await.into_iter().flatten().chain([(self.options.id, NodeMemory::current())]);

        let live_jobs_max = self.replica.read().state().settings().live_jobs_max;
        members.filter_map(|(id, memory)| warning(id, memory, live_jobs_max)).collect()
    }
}

fn warning(node: u64, memory: NodeMemory, live_jobs_max: u64) -> Option<String> {
    let problem = format!("node {node} has {} MiB of memory, too little for {live_jobs_max} unfinished jobs", memory.0);
    match memory.live_jobs() {
        0 => Some(format!("{problem}; give it at least 512 MiB")),
        fitting if fitting < live_jobs_max => {
            Some(format!("{problem}; give it more, or run `raftq policy --live-jobs-max {fitting}`"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_names_the_limit_that_fits() {
        assert_eq!(warning(2, NodeMemory(2048), 1_000_000), None);
        assert!(warning(2, NodeMemory(1024), 1_000_000).unwrap().ends_with("--live-jobs-max 393216`"));
        assert_eq!(warning(2, NodeMemory(1024), 393_216), None);
        assert_eq!(warning(2, NodeMemory(512), 65_536), None);
        assert!(warning(2, NodeMemory(256), 1).unwrap().ends_with("at least 512 MiB"));
    }
}
