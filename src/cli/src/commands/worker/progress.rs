//! Reports the worker's activity on a terminal. In a service log, these messages would duplicate the cluster's records.

use std::{cell::RefCell, io::IsTerminal};

use raftq_api::{ClaimedJob, LeaseItem, LeasesAnswer, LeasesRequest, OpRecord, UserJson};
use raftq_client::Client;
use raftq_types::fail_reason;
use raftq_worker::remote::Observer;

use crate::{
    output::{
        Console,
        format::{pluralize, sanitize},
        job_text,
    },
    requests::token_expiry::ExpiryWarning,
    setup::JoinMarker,
};

pub struct ProgressPrinter {
    output: Console,
    is_wanted: bool,
    reminder: RefCell<ExpiryWarning>,
    join_marker: Option<JoinMarker>,
}

impl ProgressPrinter {
    pub fn new(output: Console, join_marker: Option<JoinMarker>) -> Self {
        Self {
            output,
            is_wanted: std::io::stderr().is_terminal() && !output.is_json(),
            reminder: RefCell::default(),
            join_marker,
        }
    }

    fn print(&self, text: impl FnOnce() -> String) {
        if self.is_wanted {
            self.output.note(&sanitize(&text()));
        }
    }
}

impl Observer for ProgressPrinter {
    fn note(&self, message: &str) {
        self.output.note(message);
    }

    fn worker_started(&self, queues: &[String], slots: u32) {
        self.print(|| {
            format!(
                "running up to {} at a time from {}; press Ctrl-C to stop",
                pluralize(slots.into(), "job"),
                queues.join(", ")
            )
        });
    }

    fn worker_registered(&self) {
        if let Some(marker) = &self.join_marker {
            marker.clear();
        }
    }

    fn job_started(&self, claimed: &ClaimedJob) {
        self.print(|| format!("job {}: {}", claimed.job.id, command(claimed)));
    }

    /// Reports the finishes that the cluster accepted.
    fn leases_reported(&self, request: &LeasesRequest, answer: &LeasesAnswer) {
        let taken = request.items.iter().zip(&answer.results).filter(|(_, result)| result.error.is_none());
        for (item, _) in taken.filter(|(item, _)| &*item.verb == "finish" && !is_released_unstarted(item)) {
            self.print(|| format!("job {} {}", item.job, outcome(item)));
        }
    }

    fn request_succeeded(&self, client: &Client) {
        self.reminder.borrow_mut().print_if_due(client, self.output);
    }
}

fn command(claimed: &ClaimedJob) -> String {
    let Some(op) = claimed.op.clone() else { return String::new() };
    job_text::command(&[OpRecord {
        kind: op.kind.to_string(),
        args: UserJson(op.args),
        body: op.body,
        ..Default::default()
    }])
}

/// Whether the worker returns a job that never started, such as a prefetched job that found no slot.
fn is_released_unstarted(item: &LeaseItem) -> bool {
    item.process_started == Some(false) && item.fail_reason.as_deref() == Some(fail_reason::INTERRUPTED)
}

fn outcome(item: &LeaseItem) -> String {
    match (item.outcome.as_deref(), item.fail_reason.as_deref(), item.exit_code) {
        (Some("failure"), _, Some(code)) => format!("failed with exit code {code}"),
        (Some("failure"), reason, None) => format!("failed: {}", reason.unwrap_or("no reason")),
        _ => "succeeded".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn finish_line_reports_command_outcome() {
        let describe = |item: Value| outcome(&serde_json::from_value::<LeaseItem>(item).unwrap());
        assert_eq!(describe(json!({"job": 1, "lease": 1, "do": "finish", "outcome": "success"})), "succeeded");
        let failed = json!({"job": 1, "lease": 1, "do": "finish", "outcome": "failure", "exit_code": 3});
        assert_eq!(describe(failed), "failed with exit code 3");
        let killed = json!({"job": 1, "lease": 1, "do": "finish", "outcome": "failure", "fail_reason": "signal"});
        assert_eq!(describe(killed), "failed: signal");
    }
}
