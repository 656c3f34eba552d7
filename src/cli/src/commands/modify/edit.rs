//! `raftq edit`: changes fields of the selected jobs.

use std::collections::BTreeMap;

use clap::{Arg, builder::Resettable};
use raftq_api::{
    BulkAnswer, Depends, Field, JobId, JobStatus, PoolView,
    endpoints::{EditRequest, ShowCluster, ShowPool},
    long_commands,
};
use raftq_types::{job::is_command, settings::Pool};
use serde_json::{Map, Value};

use super::row_patch::{RowPatch, set_field};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    job_changes::{
        JobAction, Operation, RequiredSelector, add_counts, apply, apply_individually, count_matching, report,
    },
    output::{format::truncate_to_width, job_text},
    parse::{
        field_assignment, reject,
        selector::SelectorArgs,
        units::{self, IdRange},
    },
    requests::{lookup, resolve_selector},
    spec_args::JobArgs,
};

/// How much of each value a prompt shows.
const VALUE_WIDTH_MAX: usize = 40;
const TENANT_HINT: &str = "--tenant selects jobs, so change their tenant with --set tenant=NAME";

#[derive(Debug, clap::Args)]
#[command(mut_args = adapt_flag)]
pub struct EditArgs {
    /// Set a spec field to a text or JSON value, such as `queue=slow` or `needs.ram_mb=500`. `null` resets the field.
    /// Repeatable
    #[arg(long, value_name = "FIELD=VALUE", value_parser = parse_assignment)]
    set: Vec<(String, Value)>,
    /// Edit the job only if it still has this version from `raftq show --json`
    #[arg(long, value_name = "N")]
    if_version: Option<u64>,
    /// Also retry each workflow from this step, like `raftq retry --from`. New arguments for a workflow that has
    /// recorded steps require this or --keep-steps
    #[arg(long, value_name = "STEP", value_parser = units::parse_name)]
    from: Option<String>,
    /// Keep the steps that a workflow has recorded with its old arguments
    #[arg(long, conflicts_with = "from")]
    keep_steps: bool,
    #[command(flatten)]
    select: RequiredSelector,
    #[command(flatten)]
    job: Box<JobArgs>,
}

impl EditArgs {
    /// Returns the selection and the request body, which is a JSON merge patch.
    fn into_parts(mut self) -> Result<(RequiredSelector, Map<String, Value>), CliError> {
        // Numbers after `--` are IDs, as in every other command.
        if let Ok(ids) = self.job.command.iter().map(|word| word.parse()).collect::<Result<Vec<IdRange>, _>>() {
            self.select.selection.ids.extend(ids);
            self.job.command.clear();
        }

        let mut fields = self.job.patch()?;
        // The flags come first, so that `--set resources.io=1` adds to `--gpus` instead of being overwritten.
        for (path, value) in self.set {
            set_field(&mut fields, &path, value).map_err(CliError::usage)?;
        }

        // Beside an ID, the flag reads like a change, and the edit would skip the job.
        if self.select.selection.tenant.is_some() && !self.select.selection.ids.is_empty() {
            return Err(CliError::usage(format!("cannot combine job IDs with --tenant: {TENANT_HINT}")));
        }
        if fields.is_empty() && self.job.row_requests().is_empty() {
            let hint = match self.select.selection.tenant {
                Some(_) => TENANT_HINT,
                None => "pass a flag such as --retries 3, or --set FIELD=VALUE",
            };
            return Err(CliError::usage(format!("cannot edit jobs: no change is specified; {hint}")));
        }
        fields.extend(self.from.map(|step| ("from_step".to_owned(), step.into())));
        fields.extend(self.keep_steps.then(|| ("keep_steps".to_owned(), true.into())));
        if let Some(version) = self.if_version {
            fields.entry("version").or_insert(version.into());
        }
        Ok((self.select, fields))
    }
}

pub async fn edit(context: &CliContext, args: EditArgs) -> CliResult {
    context.warn_about_timeout();
    args.job.warnings().iter().for_each(|remark| context.output.note(remark));
    let requests = args.job.row_requests();
    let assigned = args.set.iter().map(|(path, _)| path.clone()).collect();

    let (mut target, mut patch) = args.into_parts()?;
    lookup::check_selection(context, &target.selection).await?;

    // Only the bulk route has a dry run, and there a condition on the version is a filter.
    if let Some(version) = target.dry_run.then(|| patch.remove("version")).flatten() {
        target.selection = target.selection.and_filter([format!("version = {version}")]);
    }

    Box::pin(warn_if_long_in_pool(context, &target.selection, &patch)).await;

    let change = describe_patch(&patch);
    let row_patch = RowPatch { fields: patch.clone(), requests, assigned };
    // A version belongs to one job.
    let has_version = patch.contains_key("version");
    let action = JobAction::new(Operation::Edit(EditRequest(patch)), "edit", "edit --retries 3").with_change(change);
    target.check(&action)?;

    if row_patch.may_have_placeholders()
        && let Some(exit) = Box::pin(edit_rows(context, &target, &action, &row_patch)).await?
    {
        return Ok(exit);
    }

    let is_selection = target.selection.is_by_property() || target.dry_run;
    let is_one_job = !is_selection && target.selection.ids().len() == 1;
    let in_bulk = !has_version && !is_one_job;
    // A pipe gets a result for each job, which the bulk route returns only for a list of IDs.
    if in_bulk && (target.dry_run || context.output.is_terminal() && !context.output.is_json()) {
        return Box::pin(apply(context, &target, &action)).await;
    }

    let ids = if is_selection {
        resolve_selector::resolve_live_ids(context, &target.selection).await?
    } else {
        target.selection.ids()
    };
    if target.dry_run || ids.is_empty() {
        let counts = BulkAnswer { matched: ids.len() as u64, ..Default::default() };
        report::print_counts(context, &action, &target, &counts)?;
        return Ok(ExitKind::Ok);
    }
    if !target.confirm(context, &action, ids.len() as u64)? {
        return Ok(ExitKind::Failed);
    }

    if !in_bulk {
        return apply_individually(context, &ids, &action).await;
    }
    let selection = SelectorArgs { ids: ids.into_iter().map(IdRange::single).collect(), ..SelectorArgs::default() };
    Box::pin(apply(context, &RequiredSelector { selection, dry_run: false, yes: true }, &action)).await
}

/// Gives each job the patch with its own parameters. Returns `None` if all jobs can share the patch as it is written.
async fn edit_rows(
    context: &CliContext,
    target: &RequiredSelector,
    action: &JobAction,
    patch: &RowPatch,
) -> Result<Option<ExitKind>, CliError> {
    let has_default_states = target.selection.ids.is_empty() && !target.selection.restricts_state();
    let selection =
        if has_default_states { target.selection.with_statuses(&JobStatus::LIVE) } else { target.selection.clone() };
    let jobs = resolve_selector::read_jobs(context, &selection, &[Field::Id, Field::Index, Field::Params]).await?;
    let Some(patches) = patch.fill(&jobs).map_err(CliError::usage)? else { return Ok(None) };
    let ids: Vec<u64> = patches.keys().map(|id| id.0).collect();
    if target.dry_run || ids.is_empty() {
        report::print_counts(context, action, target, &forecast_each(context, patches).await?)?;
        return Ok(Some(ExitKind::Ok));
    }

    let change = describe_patch(&patch.fields);
    let action = JobAction::new(Operation::EditEach(patches), "edit", "edit --retries 3").with_change(change);
    if !target.confirm(context, &action, ids.len() as u64)? {
        return Ok(Some(ExitKind::Failed));
    }
    apply_individually(context, &ids, &action).await.map(Some)
}

/// Warns like a submission if the edit makes commands long that the pool can claim. Ignores read errors.
async fn warn_if_long_in_pool(
    context: &CliContext,
    selection: &SelectorArgs,
    patch: &Map<String, Value>,
) -> Option<()> {
    let expected = patch.get("needs").and_then(|needs| needs.get("time_s"));
    let mut times = expected.into_iter().chain(patch.get("timeout_s")).filter_map(Value::as_f64);
    times.find(|seconds| *seconds >= long_commands::LONG_S as f64)?;

    let PoolView { active, size, queues, timeout_ms, .. } = context.request(ShowPool).send().await.ok()?;
    let pool = Pool { active, size, queues, timeout_ms };
    let members = context.request(ShowCluster).send().await.ok()?.members.len();

    let live = selection.with_statuses(&JobStatus::LIVE);
    let jobs = resolve_selector::read_jobs(context, &live, &[Field::Id, Field::Kind, Field::Queue]).await.ok()?;
    let new_queue = patch.get("queue").and_then(Value::as_str);
    let mut queues = jobs.iter().filter(|job| is_command(&job.kind)).map(|job| new_queue.unwrap_or(&job.queue));
    context.output.note(&queues.find_map(|queue| long_commands::warning(&queue.into(), &pool, members))?);
    Some(())
}

/// Asks the cluster about each job's own patch.
async fn forecast_each(context: &CliContext, patches: BTreeMap<JobId, EditRequest>) -> Result<BulkAnswer, CliError> {
    let mut total = BulkAnswer::default();
    for (id, patch) in patches {
        let selection = SelectorArgs { ids: vec![IdRange::single(id.0)], ..SelectorArgs::default() };
        let target = RequiredSelector { selection, dry_run: true, yes: true };
        let action = JobAction::new(Operation::Edit(patch), "edit", "edit --retries 3");
        total = add_counts(total, count_matching(context, &target, &action).await?);
    }
    Ok(total)
}

/// Returns the start of a prompt, such as `set tenant=acme on`.
fn describe_patch(patch: &Map<String, Value>) -> String {
    if patch.is_empty() {
        return "edit".to_owned();
    }
    let assignments: Vec<String> = patch
        .iter()
        .map(|(field, value)| format!("{field}={}", truncate_to_width(&job_text::plain_text(value), VALUE_WIDTH_MAX)))
        .collect();
    format!("set {} on", assignments.join(", "))
}

/// Adapts a flag that is shared with another command. The defaults of a new job do not apply to an edit.
fn adapt_flag(flag: Arg) -> Arg {
    match flag.get_id().as_str() {
        "args" => flag.requires(Resettable::Reset).help("Arguments to merge into the job's own, as JSON or @FILE"),
        "limit" => flag.help("Replace the job's limit groups, in the syntax of `raftq submit --limit`. Repeatable"),
        "depends" => flag.hide(true).value_parser(reject::<Depends>("dependencies cannot change; submit a new job")),
        "command" => flag.help("New program and arguments"),
        _ => {
            let help = flag.get_help().map_or_default(ToString::to_string);
            match help.split_once(" [default: ") {
                Some((description, _)) => flag.help(description.to_owned()),
                None => flag,
            }
        }
    }
}

/// Parses `FIELD=VALUE` and converts the value to the field's type.
fn parse_assignment(text: &str) -> Result<(String, Value), String> {
    let parts = text.split_once('=').filter(|(field, _)| !field.is_empty());
    let (field, value) = parts.ok_or_else(|| format!("invalid assignment '{text}': expected FIELD=VALUE"))?;
    Ok((field.to_owned(), field_assignment::coerce_value(field, value)))
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        args: EditArgs,
    }

    fn parts(line: &str) -> Result<(RequiredSelector, Map<String, Value>), CliError> {
        TestCli::parse_from(line.split(' ')).args.into_parts()
    }

    #[test]
    fn edit_with_flags_patches_only_the_named_fields() {
        for (flags, expected) in [
            (
                "--gpus 0.5 --resource io=0 --set resources.disk=2 --max-fails 3",
                json!({ "resources": { "gpu": 0.5, "io": null, "disk": 2 }, "max_fails": 3 }),
            ),
            ("--ram 4GiB --time-limit 10min", json!({ "needs": { "ram_mb": 4096 }, "timeout_s": 600 })),
            ("--delay 0 -r 2 -e A=1", json!({ "delay_ms": 0, "retries": 2, "env": { "A": "1" } })),
            ("--args [1]", json!({ "args": [1], "body": null })),
            ("-- ./train 5", json!({ "argv": ["./train", "5"] })),
        ] {
            let (_, patch) = parts(&format!("edit -g night {flags}")).expect(flags);
            assert_eq!(Value::from(patch), expected, "{flags}");
        }
    }

    #[test]
    fn edit_with_selector_flags_leaves_their_fields_unchanged() {
        let (target, patch) = parts("edit -q a -g b -n c --unique d -r 2 -- 17 20-21").unwrap();
        assert_eq!(Value::from(patch), json!({ "retries": 2 }));
        assert_eq!(target.selection.property_count(), 4);
        assert_eq!(target.selection.ids(), vec![17, 20, 21]);
    }

    #[test]
    fn edit_of_listed_job_with_tenant_is_rejected() {
        assert!(parts("edit 17 --tenant acme -r 2").is_err_and(|failure| failure.exit() == ExitKind::Usage));
        assert!(parts("edit --tenant acme -r 2").is_ok());
    }

    #[test]
    fn edit_without_changes_is_rejected() {
        assert!(parts("edit 17 --if-version 3").is_err_and(|failure| failure.exit() == ExitKind::Usage));
    }
}
