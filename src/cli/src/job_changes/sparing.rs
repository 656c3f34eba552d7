//! Keeps `--status` from changing jobs that the user did not mean.
//!
//! The words `failed` and `waiting` stand for API statuses, so they also match jobs that are on hold or scheduled.
//! Reads keep that meaning, because scripts rely on it. A change spares those jobs, unless another word names them.

use raftq_api::{ApiFeature, JobState, JobStatus};

use super::Operation;
use crate::{context::CliContext, error::CliError, parse::selector::SelectorArgs, requests::legacy};

/// Returns the states that `operation` must not touch, although `--status` matches them.
pub fn spared_by_operation(selection: &SelectorArgs, operation: &Operation) -> Vec<JobState> {
    // The cluster itself skips holds in a retry by properties, and reports how many it skipped.
    let skips_holds = matches!(operation, Operation::Retry) && selection.ids.is_empty();
    let starts_jobs = matches!(operation, Operation::Retry | Operation::Kick);
    let names_waiting = has_word(selection, |word| matches!(word, "waiting" | "pending"));
    let spares_scheduled =
        starts_jobs && names_waiting && !has_word(selection, |word| word == JobStatus::Delayed.name());
    let holds = spared_holds(selection).filter(|_| !skips_holds);
    holds.into_iter().chain(spares_scheduled.then_some(JobState::Scheduled)).collect()
}

/// Returns [`JobState::OnHold`] if `--status` matches jobs on hold only through the word `failed`.
pub fn spared_holds(selection: &SelectorArgs) -> Option<JobState> {
    let names_holds =
        has_word(selection, |word| word == JobStatus::Buried.name() || JobState::parse(word) == Some(JobState::OnHold));
    (has_word(selection, |word| word == "failed") && !names_holds).then_some(JobState::OnHold)
}

/// Removes the jobs in the `spared` states from the selection.
pub async fn exclude(
    context: &CliContext,
    selection: &SelectorArgs,
    spared: &[JobState],
) -> Result<SelectorArgs, CliError> {
    if spared.is_empty() {
        return Ok(selection.clone());
    }
    let has_states = legacy::cluster_has(context, ApiFeature::JobStates).await?;
    let condition = |state: &JobState| {
        if has_states { format!("state != {}", state.name()) } else { legacy::states::exclusion(*state).to_owned() }
    };
    Ok(selection.clone().and_filter(spared.iter().map(condition)))
}

fn has_word(selection: &SelectorArgs, is_wanted: impl Fn(&str) -> bool) -> bool {
    selection.status.iter().flat_map(|words| words.split(',')).any(|word| is_wanted(word.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_by_status_spares_only_jobs_that_no_word_names() {
        for (words, operation, expected) in [
            ("failed,canceled", Operation::Delete, &[JobState::OnHold][..]),
            ("failed,on-hold", Operation::Delete, &[]),
            ("failed,buried", Operation::Delete, &[]),
            ("waiting", Operation::Delete, &[]),
            ("waiting,failed", Operation::Kick, &[JobState::OnHold, JobState::Scheduled]),
            ("waiting,failed", Operation::Retry, &[JobState::Scheduled]),
            ("waiting,delayed", Operation::Retry, &[]),
        ] {
            let selection = SelectorArgs { status: Some(words.to_owned()), ..SelectorArgs::default() };
            assert_eq!(spared_by_operation(&selection, &operation), expected, "{words}");
        }
    }
}
