//! Checks whether files exist on the machines of other members.

use std::time::Duration;

use futures::{StreamExt, stream::FuturesUnordered};

use crate::{
    node_core::NodeCore,
    rpc::message::{FileExistsRequest, RpcKind},
};

/// A member that does not respond within this time is assumed not to have the file.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

impl NodeCore {
    /// Whether another member's machine has one of these files or directories.
    pub(crate) async fn exists_on_peer(&self, paths: Vec<String>) -> bool {
        if paths.is_empty() {
            return false;
        }

        let membership = self.membership();
        let request = FileExistsRequest { paths };
        let others = membership.membership().nodes().filter(|(id, _)| **id != self.options.id);
        let calls = others.map(|(id, member)| {
            self.call_member::<_, bool>((*id, member), RpcKind::HasFile, &request, REQUEST_TIMEOUT)
        });

        let mut responses: FuturesUnordered<_> = calls.collect();
        while let Some(response) = responses.next().await {
            if let Ok(true) = response {
                return true;
            }
        }
        false
    }
}
