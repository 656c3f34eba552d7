//! Compares the counts of each group's current batch.

use raftq_core::State;
use raftq_types::job::Status;

use super::compare::same;
use crate::{reference::Model, store::Store};

pub fn same_batches(model: &Model, core: &State, store: &Store) -> Result<(), String> {
    for (group, batch) in &model.batches.current {
        for in_scope in [|_: &str| true, |queue: &str| queue == "default"] {
            let statuses = model.batches.all[*batch].counted().filter(|it| it.is_in_group()).filter_map(|it| {
                let (status, queue) = it.outcome.clone().unzip();
                in_scope(&queue.unwrap_or_else(|| model.jobs[&it.job].spec.queue.clone())).then_some(status)
            });
            let statuses: Vec<Option<Status>> = statuses.collect();
            let mine = [None, Some(Status::Success), Some(Status::Error), Some(Status::Canceled)]
                .map(|status| statuses.iter().filter(|it| **it == status).count() as u64);
            let counts = core.group(store, group, in_scope).unwrap_or_default().counts;
            same(
                &format!("counts of {group}"),
                &mine,
                &[counts.live(), counts.succeeded, counts.errors, counts.canceled],
            )?;
        }
    }
    Ok(())
}
