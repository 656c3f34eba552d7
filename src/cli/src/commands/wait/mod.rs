//! `raftq wait`: waits until jobs finish or require intervention.

mod group;

use raftq_api::endpoints::SelectPurpose;

use crate::{
    context::CliContext,
    error::CliResult,
    parse::selector::SelectorArgs,
    requests::{lookup, resolve_selector},
    waiting::wait_for_selected,
};

#[derive(Debug, clap::Args)]
#[command(mut_arg("ids", |ids| ids.required_unless_present_any(SelectorArgs::PROPERTIES)))]
pub struct WaitArgs {
    #[command(flatten)]
    select: SelectorArgs,
}

pub async fn run(context: &CliContext, args: WaitArgs) -> CliResult {
    lookup::require_selection(context, &args.select).await?;

    let selection = &args.select;
    if let Some(name) = selection.group.as_ref().filter(|_| has_default_states(selection)) {
        return group::wait_for_group(context, name, selection).await;
    }

    let ids = resolve_selector::resolve_for(context, selection, SelectPurpose::Wait).await?;

    // The cluster selects the newest job of a name or key even if it has finished, so there has never been one.
    if ids.is_empty()
        && (selection.unique.is_some() || selection.key.is_some() || selection.name.is_some())
        && has_default_states(selection)
    {
        return Err(lookup::not_found("no job matches the selection; check the name or the key".to_owned()));
    }
    wait_for_selected(context, &ids).await
}

fn has_default_states(selection: &SelectorArgs) -> bool {
    selection.ids.is_empty() && !selection.restricts_state()
}
