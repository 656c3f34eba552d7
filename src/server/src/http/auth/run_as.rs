//! Applies a token's `run_as` user to commands. The job stores that user, who then also applies to the jobs that a worker
//! submits as its children.

use std::sync::Arc;

use raftq_api::run_as;
use raftq_core::rows::{Row, RowKey, RowReader};
use raftq_raft::Node;
use raftq_types::{command::Command, ids::JobId, job::Spec};

/// Applies the forced user of each leased job to the children that its worker submits. A local read is enough, because
/// the state machine rejects the children if this node has missed the user.
pub fn apply_forced_users(command: &mut Command, node: &Node) {
    let Command::Leases { items, .. } = command else { return };
    for item in items {
        let children = item.action.jobs_mut();
        if children.is_empty() {
            continue;
        }
        if let Some(user) = node.with_state(|reading| forced_user(&**reading.rows(), item.job)) {
            children.iter_mut().flatten().for_each(|child| force_user(child, &user));
        }
    }
}

fn forced_user(rows: &dyn RowReader, job: JobId) -> Option<Arc<str>> {
    let (spec, _) = rows.get(&RowKey::Spec(job)).and_then(Row::into_spec)?;
    spec.forced_user.clone()
}

pub fn force_user(spec: &mut Arc<Spec>, user: &str) {
    run_as(spec, user);
    Arc::make_mut(spec).forced_user = Some(user.into());
}
