//! Reports the jobs that remain when an idle worker exits. For example, a retry may be due in 30 seconds with no worker
//! left to run it.

use std::time::Duration;

use raftq_api::{JobState, QueueView, endpoints::ListQueues};

use crate::{context::CliContext, requests::states::Counts};

/// The timeout is short so that the report does not delay the exit.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn warn_waiting_jobs(context: &CliContext, served: &[String]) {
    // The report is optional, so ignore read errors.
    if let Ok(Ok(list)) = tokio::time::timeout(REQUEST_TIMEOUT, context.request(ListQueues).send()).await {
        waiting_job_warnings(&list.queues, served).iter().for_each(|sentence| context.output.note(sentence));
    }
}

fn waiting_job_warnings(queues: &[QueueView], served: &[String]) -> Vec<String> {
    let sentence = |queue: &QueueView| {
        const STATES: [JobState; 3] = [JobState::Waiting, JobState::Scheduled, JobState::Retrying];
        let counts = Counts::of_queue(queue);
        let jobs = if STATES.map(|state| counts.get(state)).iter().sum::<u64>() == 1 { "job" } else { "jobs" };
        let left = counts.describe(&STATES);
        let name = &queue.name;
        (!left.is_empty()).then(|| {
            format!("queue {name} still has {left} {jobs}: use --idle-time TIME to wait for more jobs before exiting")
        })
    };
    queues.iter().filter(|queue| served.iter().any(|name| **name == *queue.name)).filter_map(sentence).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn waiting_jobs_of_served_queues_are_counted() {
        let queue = |name: &str, states| json!({ "name": name, "paused": false, "counts": {}, "states": states });
        let queues = json!([
            queue("burst", json!({ "retrying": 1, "failed": 3, "waiting": 0 })),
            queue("mail", json!({ "scheduled": 2 })),
            queue("etl", json!({ "waiting": 1, "scheduled": 2 })),
            queue("idle", json!({ "on_hold": 1 })),
        ]);
        let queues: Vec<QueueView> = serde_json::from_value(queues).unwrap();
        let warnings = waiting_job_warnings(&queues, &["burst", "etl", "idle"].map(str::to_owned));
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(warnings[0].starts_with("queue burst still has 1 retrying job: "), "{warnings:?}");
        assert!(warnings[1].starts_with("queue etl still has 1 waiting, 2 scheduled jobs: "), "{warnings:?}");
    }
}
