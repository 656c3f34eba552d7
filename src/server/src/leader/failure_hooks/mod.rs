//! Failure notifications: the leader submits a job for each failure that has a notification command.
//!
//! A notification runs the failed job's notification command, or the cluster's default. The command receives the details in
//! environment variables and on standard input, so a mail command needs only an address. The state machine removes a
//! notice in the entry that submits the job ([`raftq_types::notice`]), so the leader can safely retry a proposal whose
//! outcome is unknown.

mod report;

use std::{sync::Arc, time::Duration};

use raftq_core::{State, query::grants::GrantUse, rows::RowReader};
use raftq_types::{
    access::{
        AuthMode,
        grant::{Grant, NOTIFICATION_SOURCE},
    },
    command::{Command, Notification},
    ids::{Priority, WallMs},
    job::{FailureRule, Json, KIND_EXEC, KIND_EXEC_AS, LeaderTerm, OpSpec, Payload, QUEUE_DEFAULT, Reason, Spec},
    limits,
    notice::FailureNotice,
};
use serde_json::json;
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval},
};

use self::report::FailureReport;
use super::{
    queue_handle::{ProposalOutcome, QueueHandle},
    term::run_in_each_term,
};

/// How often the leader looks for notices.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The backoff when notices remain pending because the queue is full or drained.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The maximum number of notices in one proposal.
const CHUNK: usize = 100;
/// A batch is complete once the total size of the failed jobs' specs exceeds this limit.
const CHUNK_BYTES: usize = 4 << 20;
/// The time limit for a notification command. Some mail programs retry forever, so each failure would occupy a slot.
const TIME_LIMIT_S: u32 = 300;
/// A notification runs before every other job in its queue. Tenants take turns only within a priority, so this also
/// holds in a fair queue.
const PRIORITY: Priority = Priority(-limits::PRIORITY_MAX);

/// Turns notices into jobs in every leader term of this node. Returns when the duties stop.
pub async fn run<Q: QueueHandle>(queue: Q, leader_term: watch::Receiver<Option<LeaderTerm>>) {
    run_in_each_term(&leader_term, || run_failure_hooks(&queue)).await;
}

async fn run_failure_hooks<Q: QueueHandle>(queue: &Q) {
    let mut polls = interval(POLL_INTERVAL);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        polls.tick().await;
        let batch = queue.with_state(|state, rows| next_batch(state, rows));
        let Some(last) = batch.last().map(|notification| notification.notice) else { continue };
        if queue.propose(Command::Tell(batch)).await != ProposalOutcome::Unknown
            && queue.with_state(|state, _| state.notices().contains_key(&last))
        {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// The oldest notices, with the job for each.
fn next_batch(state: &State, rows: &dyn RowReader) -> Vec<Notification> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    for (&id, notice) in state.notices().iter().take(CHUNK) {
        let (job, spec_bytes) = match notice {
            // The state machine builds this job itself.
            FailureNotice::FailureJob(_) => (None, 0),
            notice => FailureReport::read(state, rows, notice)
                .map_or_default(|report| (notification_job(state, rows, &report), report.spec_bytes)),
        };
        bytes += spec_bytes;
        batch.push(Notification { notice: id, job: job.map(Arc::new) });
        if bytes > CHUNK_BYTES {
            break;
        }
    }
    batch
}

/// Builds the notification job for a failure. Returns `None` if a command is no longer configured.
///
/// The spec starts empty instead of copying the failed job, so the notification never waits for that job's resources,
/// limit groups or `max_fails`.
fn notification_job(state: &State, rows: &dyn RowReader, report: &FailureReport) -> Option<Spec> {
    let queue = report.queue.clone().unwrap_or_else(|| QUEUE_DEFAULT.into());
    // A user who cannot submit to this queue must not be able to run a command there through a failing job.
    let can_submit = || {
        let grant = || state.current_grant(rows, &report.rights, GrantUse::Submitter).to_token("");
        state.access().mode != AuthMode::Require || grant().reaches(&queue)
    };
    let own_command = report.rule.command().filter(|command| command.trim().is_empty() || can_submit());
    let command = own_command.or(state.failure_command()).filter(|command| !command.trim().is_empty())?;

    let mut args =
        json!({ "shell": with_report_on_stdin(command), "env": report.variables(), "timeout_s": TIME_LIMIT_S });
    if own_command.is_some() {
        // The command was submitted with the job, so it runs in the same directory and as the same user.
        if let Some(directory) = &report.directory {
            args["cwd"] = directory.as_str().into();
        }
        if let Some(user) = &report.run_as {
            args["run_as"] = user.as_str().into();
        }
    }

    let kind = if args["run_as"].is_null() { KIND_EXEC } else { KIND_EXEC_AS };
    let mut spec = Spec::of_ops(vec![OpSpec::new(kind, Payload::Args(Json(args.to_string().into())))]);
    spec.name = Some(report.title().into());
    spec.parent = report.job.filter(|_| report.schedule.is_none());
    spec.priority = Some(PRIORITY);
    spec.reasons = vec![Reason { source: NOTIFICATION_SOURCE.into(), text: report.headline().into(), at: WallMs(0) }];
    // A failed notification job must not trigger another notification.
    spec.policy.on_failure = FailureRule::KeepAndRun("".into());
    spec.queue = queue;

    if own_command.is_some() {
        spec.environment = report.environment;
        spec.submitted_by.clone_from(&report.rights.submitted_by);
        spec.copy_grant(&report.rights);
    } else if state.rules().jobs_store_grants {
        // The cluster's command runs on the workers of any queue, which must not gain rights through it.
        spec.grant = Some(Arc::new(Grant::nothing()));
    }
    Some(spec)
}

/// Passes the report to `command` on standard input. The shell expands the variable only once, so its content is never
/// executed.
fn with_report_on_stdin(command: &str) -> String {
    format!("{{\n{command}\n}} <<RAFTQ_FAILURE_ENDS\n${}\nRAFTQ_FAILURE_ENDS\n", report::REPORT_VARIABLE)
}
