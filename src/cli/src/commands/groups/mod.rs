//! `raftq group`: shows the progress of job groups, and starts a batch.

mod verbs;
mod view;

use raftq_api::{
    GroupCountsView, GroupListResponse, GroupView,
    endpoints::{GroupListQuery, ListGroups, ShowGroup},
};
use serde_json::{Value, json};

pub use self::verbs::GroupArgs;
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::format_cell,
    parse::units,
    requests::{
        batches,
        decoded::Decoded,
        lookup::{self, NameKind},
        pagination::PAGE_MAX,
    },
};

/// The number of groups to show on a terminal. Piped output is complete, because a program cannot detect truncation.
const TERMINAL_GROUPS_MAX: usize = 1000;

/// The arguments of `raftq groups`, to which each verb of `raftq group` is reduced.
#[derive(Debug, Default, clap::Args)]
pub struct GroupsArgs {
    /// Group name [default: list all groups]
    #[arg(value_parser = units::parse_name)]
    name: Option<String>,
    /// List only groups that have unfinished jobs
    #[arg(long, conflicts_with = "name")]
    active: bool,
    /// List only groups whose names start with this text [default: all names]
    #[arg(long, value_name = "TEXT", conflicts_with = "name")]
    prefix: Option<String>,
    #[arg(skip)]
    new_batch: bool,
}

pub async fn run(context: &CliContext, args: GroupsArgs) -> CliResult {
    let Some(name) = &args.name else { return list(context, &args).await.map(|()| ExitKind::Ok) };

    let outcome = if args.new_batch { start_batch(context, name).await } else { show(context, name).await };
    match outcome {
        Ok(()) => Ok(ExitKind::Ok),
        Err(failure) => Err(lookup::explain(context, NameKind::Group, name, failure).await),
    }
}

async fn start_batch(context: &CliContext, name: &str) -> Result<(), CliError> {
    lookup::warn_of_similar(context, NameKind::Group, name).await;
    batches::start(context, name).await?;
    Ok(context.output.outcome(&format!("Started a new batch in group {name}."), &json!({ "name": name }))?)
}

async fn show(context: &CliContext, name: &str) -> Result<(), CliError> {
    let group = context.request(ShowGroup(name.to_owned())).send_decoded().await?;
    if context.output.is_terminal() {
        context.output.details(&view::describe(&group, context.output.render_context().now))?;
    } else if context.output.is_json() {
        context.output.json(&group.raw)?;
    } else {
        context.output.rows(&[], &[piped_row(&group)])?;
    }
    Ok(())
}

async fn list(context: &CliContext, args: &GroupsArgs) -> Result<(), CliError> {
    let output = &context.output;
    let mut groups = Vec::new();
    let mut raw_groups = Vec::<Value>::new();
    let mut after = None;
    loop {
        let mut page = fetch_page(context, args, after).await?;
        after = page.typed.next.take();
        if output.is_json() {
            raw_groups.extend(page.raw["groups"].as_array().into_iter().flatten().cloned());
        } else if output.is_terminal() {
            groups.append(&mut page.typed.groups);
        } else {
            output.rows(&[], &page.groups.iter().map(piped_row).collect::<Vec<_>>())?;
            output.check_stdout_open()?;
        }

        if after.is_none() || groups.len() >= TERMINAL_GROUPS_MAX {
            break;
        }
    }

    if output.is_json() {
        output.json(&json!({ "groups": raw_groups, "next": null }))?;
    } else if output.is_terminal() {
        output.raw(view::render_list(&groups, output.render_context()).as_bytes())?;
    }
    if after.is_some() {
        output.note(&format!("showing the first {} groups; narrow the list with --active or --prefix", groups.len()));
    }
    Ok(())
}

async fn fetch_page(
    context: &CliContext,
    args: &GroupsArgs,
    after: Option<String>,
) -> Result<Decoded<GroupListResponse>, CliError> {
    let prefix = args.prefix.clone().unwrap_or_default();
    let after = after.unwrap_or_default();
    let query = GroupListQuery { prefix, after, limit: Some(PAGE_MAX), active: args.active };
    context.request(ListGroups).query(&query).send_decoded().await
}

/// Returns the name, the total, the six counts, the progress from 0 to 1, and the remaining time in milliseconds.
fn piped_row(group: &GroupView) -> Vec<String> {
    let GroupCountsView { waiting, running, succeeded, failed, on_hold, canceled } = group.counts;
    let mut row = vec![group.name.clone()];
    row.extend([group.total, waiting, running, succeeded, failed, on_hold, canceled].map(|count| count.to_string()));
    row.extend([format!("{:.3}", group.progress), format_cell("eta_ms", &json!(group.eta_ms))]);
    row
}
