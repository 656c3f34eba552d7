//! Applies a token's `run_as` user to commands. Every write made with a token passes through here, so no way of
//! submitting a command is missed. The job stores that user, who then also applies to the jobs that a worker submits as
//! its children.

use std::sync::Arc;

use raftq_api::run_as;
use raftq_core::rows::{Row, RowKey, RowReader};
use raftq_raft::Node;
use raftq_types::{
    command::{Command, ScheduleChange},
    ids::JobId,
    job::Spec,
};

pub fn apply_run_as(command: &mut Command, user: &str) {
    let force = |spec: &mut Arc<Spec>| force_user(spec, user);
    match command {
        Command::Submit { jobs, .. } | Command::SubmitOnce { jobs, .. } | Command::SubmitAgain { jobs, .. } => {
            jobs.iter_mut().flatten().for_each(force);
        }
        Command::Edit { edit, .. } | Command::EditNeeds { edit, .. } => edit.spec.iter_mut().flatten().for_each(force),
        Command::Schedule(
            ScheduleChange::Put { definition, .. } | ScheduleChange::PutUnlessDeployed { definition, .. },
        ) => force(&mut definition.spec),
        Command::Deploy(deploy) | Command::DeployWithQueues(deploy, _) => {
            deploy.schedules.values_mut().for_each(|definition| force(&mut definition.spec));
        }
        Command::SignalByKey { job: Some(spec), .. } => force(spec),
        Command::IfVersion { command, .. } => apply_run_as(command, user),
        _ => {}
    }
}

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

fn force_user(spec: &mut Arc<Spec>, user: &str) {
    run_as(spec, user);
    Arc::make_mut(spec).forced_user = Some(user.into());
}
