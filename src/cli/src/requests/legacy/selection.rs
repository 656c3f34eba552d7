//! Applies a command's selection rules for a node that cannot, because it is older than feature level 15.

use raftq_api::{ApiFeature, JobState, JobStatus, endpoints::SelectPurpose};

use crate::{
    context::CliContext,
    error::CliError,
    parse::selector::{Members, SelectorArgs},
    requests::batches,
};

/// Returns the selection whose plain listing is what the command covers.
pub async fn with_defaults(
    context: &CliContext,
    selection: &SelectorArgs,
    purpose: SelectPurpose,
) -> Result<SelectorArgs, CliError> {
    let has_default_states = selection.ids.is_empty() && !selection.restricts_state();

    match purpose {
        SelectPurpose::Wait | SelectPurpose::StrictWait if has_default_states => {
            Ok(selection.with_statuses(&JobStatus::LIVE))
        }
        SelectPurpose::Show | SelectPurpose::Wait | SelectPurpose::StrictWait => Ok(selection.clone()),
        SelectPurpose::Logs => batches::with_members(context, selection, Members::Current).await,
        SelectPurpose::Rerun => {
            let mut selection = batches::with_members(context, selection, Members::Batch).await?;
            if selection.group.is_none() && super::cluster_rules(context).await?.dependencies_follow_repairs {
                selection.members = Some(Members::Current);
            }
            if !has_default_states {
                return Ok(selection);
            }

            let has_states = super::cluster_has(context, ApiFeature::JobStates).await?;
            let not_on_hold = if has_states { "state != on_hold" } else { super::states::exclusion(JobState::OnHold) };
            selection.status = Some("succeeded,failed,canceled".to_owned());
            Ok(selection.and_filter([not_on_hold.to_owned()]))
        }
    }
}
