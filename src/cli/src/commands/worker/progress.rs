//! Tells a person at a terminal what the worker runs. In the log of a service it would repeat what the cluster knows.

use std::io::IsTerminal;

use serde_json::json;

use crate::{
    api::{ClaimedJob, LeaseItem, LeasesAnswer, LeasesRequest},
    cli::{
        list::people,
        output::Output,
        view::{count, harmless},
    },
};

pub struct Commentary {
    output: Output,
    is_wanted: bool,
}

impl Commentary {
    pub fn new(output: Output) -> Self {
        Self { output, is_wanted: std::io::stderr().is_terminal() && !output.is_json() }
    }

    pub fn begins(&self, queues: &[String], slots: u32) {
        self.tell(|| {
            format!("takes {} of {} at a time; Ctrl-C ends it", count(slots.into(), "job"), queues.join(", "))
        });
    }

    pub fn starts(&self, claimed: &ClaimedJob) {
        self.tell(|| format!("job {}: {}", claimed.job.id, command(claimed)));
    }

    /// Tells of the ends that the cluster has taken.
    pub fn answered(&self, request: &LeasesRequest, answer: &LeasesAnswer) {
        let taken = request.items.iter().zip(&answer.results).filter(|(_, result)| result.error.is_none());
        for (item, _) in taken.filter(|(item, _)| &*item.verb == "finish") {
            self.tell(|| format!("job {} {}", item.job, outcome(item)));
        }
    }

    fn tell(&self, text: impl FnOnce() -> String) {
        if self.is_wanted {
            self.output.note(&harmless(&text()));
        }
    }
}

fn command(claimed: &ClaimedJob) -> String {
    people::command(&json!({ "ops": [claimed.op] }))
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
    use serde_json::Value;

    use super::*;

    #[test]
    fn end_says_how_the_command_ended() {
        let told = |item: Value| outcome(&serde_json::from_value::<LeaseItem>(item).expect("an item"));
        assert_eq!(told(json!({"job": 1, "lease": 1, "do": "finish", "outcome": "success"})), "succeeded");
        let failed = json!({"job": 1, "lease": 1, "do": "finish", "outcome": "failure", "exit_code": 3});
        assert_eq!(told(failed), "failed with exit code 3");
        let killed = json!({"job": 1, "lease": 1, "do": "finish", "outcome": "failure", "fail_reason": "signal"});
        assert_eq!(told(killed), "failed: signal");
    }
}
