//! `raftq wait`: waits until jobs finish or require intervention.

mod group;

use futures::TryStreamExt;
use raftq_api::{
    endpoints::JobListQuery,
    full::{Field, JobRecord},
};

use crate::{
    context::CliContext,
    error::{CliError, CliResult},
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
        _ if context.is_strict() && names_one_task(selection) => live_and_newest(context, selection).await?,
        _ if selection.is_by_property() => resolve_selector::resolve_live_ids(context, selection).await?,
        _ => selection.ids.iter().flat_map(|ids| ids.iter()).collect(),
    };
    wait_for_selected(context, &ids).await
}

/// A key or a name stands for one piece of work, whereas a wait for a queue only drains it.
fn names_one_task(selection: &SelectorArgs) -> bool {
    (selection.unique.is_some() || selection.name.is_some()) && selection.ids.is_empty() && !selection.restricts_state()
}

/// Includes the newest match even if it has finished, so that the result does not depend on when the wait starts.
async fn live_and_newest(context: &CliContext, selection: &SelectorArgs) -> Result<Vec<u64>, CliError> {
    let mut ids = resolve_selector::resolve_live_ids(context, selection).await?;

    let query = JobListQuery {
        archived: Some(true),
        order: Some("newest".to_owned()),
        fields: Some(Field::join(&[Field::Id])),
        ..selection.properties()
    };
    let mut pages = Box::pin(context.list_jobs::<JobRecord>(query));
    while let Some(page) = pages.try_next().await? {
        if let Some(newest) = page.first() {
            ids.push(newest.id.0);
            break;
        }
    }

    ids.sort_unstable();
    ids.dedup();
    if ids.is_empty() {
        return Err(lookup::not_found("no job matches the selection; check the name or the key".to_owned()));
    }
    Ok(ids)
}
