//! A dry run predicts exactly the jobs that its command changes, and as many rejections.

use std::collections::BTreeSet;

use raftq_core::DryRun;
use raftq_types::{
    applied::CommandResponse,
    command::{Command, CommandRequest},
    ids::JobId,
    refusal::Refusal,
};

use super::checks::{Fault, Violation};
use crate::harness::replica::Replica;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    changed: BTreeSet<JobId>,
    /// The error codes of the rejected jobs.
    rejections: Vec<&'static str>,
}

/// Returns `None` if the request has no dry run, or if its response may be a stored one.
pub fn predict(replica: &Replica, request: &CommandRequest) -> Option<Outcome> {
    let command = match &request.command {
        Command::As(_, command) => command,
        command => command,
    };
    let has_dry_run = match command {
        Command::Cancel { ids, .. }
        | Command::Requeue { ids }
        | Command::Hold { ids, .. }
        | Command::Priority { ids, .. }
        | Command::Archive { ids }
        | Command::Delete { ids } => ids.iter().collect::<BTreeSet<_>>().len() == ids.len(),
        Command::Edit { .. } | Command::EditNeeds { .. } | Command::RetryFrom { .. } => true,
        _ => false,
    };
    if !has_dry_run || request.key.is_some() {
        return None;
    }

    let results = DryRun::default().predict(&replica.state, &replica.rows, request).ok()?;
    Some(summarize(results.into_iter().map(|result| result.map(|job| job.changes_job.then_some(job.job)))))
}

pub fn compare(predicted: Option<Outcome>, response: &CommandResponse) -> Option<Violation> {
    let (Some(predicted), CommandResponse::Jobs(results)) = (predicted, response) else { return None };
    if response.is_partial() {
        return None;
    }

    let actual = summarize(results.iter().map(|result| result.clone().map(|job| job.changed.then_some(job.id))));
    (predicted != actual).then(|| Fault::DryRunDiffers.because(format!("predicted {predicted:?}, but got {actual:?}")))
}

fn summarize(results: impl Iterator<Item = Result<Option<JobId>, Refusal>>) -> Outcome {
    let mut outcome = Outcome::default();
    for result in results {
        match result {
            Ok(changed) => outcome.changed.extend(changed),
            Err(refusal) => outcome.rejections.push(refusal.code()),
        }
    }

    outcome.rejections.sort_unstable();
    outcome
}
