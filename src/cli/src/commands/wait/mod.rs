//! `raftq wait`: waits until jobs finish or require intervention.

mod group;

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
    lookup::check_selection(context, &args.select).await?;

    let selection = &args.select;
    let ids = match &selection.group {
        Some(name) if selection.ids.is_empty() && !selection.restricts_state() => {
            return group::wait_for_group(context, name, selection).await;
        }
        _ if selection.is_by_property() => resolve_selector::resolve_live_ids(context, selection).await?,
        _ => selection.ids.iter().flat_map(|ids| ids.iter()).collect(),
    };
    wait_for_selected(context, &ids).await
}
