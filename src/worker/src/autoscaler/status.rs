//! Counts the existing workers, and describes them for `raftq why`.

use std::collections::{BTreeMap, BTreeSet};

use raftq_api::WorkerView;
use raftq_types::resources::{GPU, Supply};

use super::{
    launch::{BatchJob, BatchJobState, WorkerTemplate},
    plan::WorkerCounts,
    size::{WorkerSize, describe},
};

/// The maximum number of distinct pending reasons in a status.
const REASONS_MAX: usize = 3;

pub fn workers_by_size(
    launch: &WorkerTemplate,
    entries: &[BatchJob],
    busy: &[Box<str>],
) -> BTreeMap<WorkerSize, WorkerCounts> {
    let mut existing: BTreeMap<WorkerSize, WorkerCounts> = BTreeMap::new();
    for entry in entries {
        let current = existing.entry(entry.size).or_default();
        match entry.state {
            BatchJobState::Pending | BatchJobState::Held | BatchJobState::Blocked(_) => current.waiting += 1,
            BatchJobState::Running => current.running += 1,
            BatchJobState::Suspended => (current.running, current.busy) = (current.running + 1, current.busy + 1),
        }
    }
    for size in busy.iter().filter_map(|name| launch.parse_size(name)) {
        // The cluster may still report a worker as busy shortly after the batch system has removed it.
        if let Some(current) = existing.get_mut(&size).filter(|current| current.busy < current.running) {
            current.busy += 1;
        }
    }
    existing
}

/// Describes the problem if this is one of our workers, and it found fewer GPUs than were requested for it.
pub fn missing_gpus(launch: &WorkerTemplate, worker: &WorkerView) -> Option<(WorkerSize, String)> {
    let size = launch.parse_size(&worker.id)?;
    let found = match worker.named_resources.0.0.get(GPU) {
        Some(Supply::Devices(devices)) => devices.len() as u64,
        _ => 0,
    };
    let problem = || {
        let name = &worker.id;
        let wanted = describe(size);
        format!("worker {name} was requested with {wanted}, but its GPU count is {found}; use --log to see why")
    };
    (found < size.gpus).then(|| (size, problem()))
}

/// Formats a status such as `2 running, 3 waiting for a machine (QOSGrpCpuLimit)`, followed by any problems.
pub fn format_status(
    existing: &BTreeMap<WorkerSize, WorkerCounts>,
    entries: &[BatchJob],
    max: u64,
    problems: &[String],
) -> String {
    let sum = |count: fn(&WorkerCounts) -> u64| existing.values().map(count).sum::<u64>();
    let running = sum(|current| current.running);
    let waiting = sum(|current| current.waiting);

    let mut parts = vec![format!("{running} running")];
    if waiting > 0 {
        let pending = entries.iter().filter(|entry| entry.state == BatchJobState::Pending);
        let reasons: BTreeSet<&str> = pending.filter_map(|entry| entry.reason.as_deref()).collect();
        let reasons = reasons.into_iter().take(REASONS_MAX).collect::<Vec<_>>().join(", ");
        let reasons = if reasons.is_empty() { reasons } else { format!(" ({reasons})") };
        parts.push(format!("{waiting} waiting for a machine{reasons}"));
    }

    if running + waiting >= max {
        parts.push(format!("--max allows no more than {max}"));
    }
    [vec![parts.join(", ")], problems.to_vec()].concat().join("; ")
}

#[cfg(test)]
mod tests {
    use raftq_types::resources::Supplies;

    use super::*;
    use crate::resources::with_gpus;

    fn launch() -> WorkerTemplate {
        WorkerTemplate { prefix: "raftq-1-".into(), ..WorkerTemplate::default() }
    }

    #[test]
    fn workers_are_counted_by_size_and_reported() {
        let size: WorkerSize = "c1m1024t0".parse().unwrap();
        let entry = |state| BatchJob::new("1".into(), size, state);
        let busy = ["raftq-1-c1m1024t0-1_1", "raftq-1-c1m1024t0-1_2", "raftq-1-c2m1024t0-9_1"].map(Into::into);
        let stopped =
            workers_by_size(&launch(), &[entry(BatchJobState::Suspended), entry(BatchJobState::Running)], &[]);
        assert_eq!(stopped, BTreeMap::from([(size, WorkerCounts { waiting: 0, running: 2, busy: 1 })]));

        let limited = BatchJob { reason: Some("QOSGrpCpuLimit".into()), ..entry(BatchJobState::Pending) };
        let entries = [limited, entry(BatchJobState::Running)];
        let current = workers_by_size(&launch(), &entries, &busy);
        assert_eq!(current, BTreeMap::from([(size, WorkerCounts { waiting: 1, running: 1, busy: 1 })]));

        assert_eq!(format_status(&current, &entries, 3, &[]), "1 running, 1 waiting for a machine (QOSGrpCpuLimit)");
        assert_eq!(
            format_status(&current, &[], 2, &["no partition".to_owned()]),
            "1 running, 1 waiting for a machine, --max allows no more than 2; no partition"
        );
        assert_eq!(format_status(&BTreeMap::new(), &[], 3, &[]), "0 running");
    }

    #[test]
    fn worker_with_fewer_gpus_than_requested_is_reported() {
        let is_reported = |id: &str, gpus| {
            let named_resources = with_gpus(Supplies::default(), gpus).into();
            missing_gpus(&launch(), &WorkerView { id: id.into(), named_resources, ..WorkerView::default() }).is_some()
        };
        assert!(is_reported("raftq-1-c1m1024t0g2-7_1", 1));
        assert!(is_reported("raftq-1-c1m1024t0g2-7_1", 0));
        assert!(!is_reported("raftq-1-c1m1024t0g2-7_1", 2));
        assert!(!is_reported("raftq-2-c1m1024t0g2-7_1", 1));
    }
}
