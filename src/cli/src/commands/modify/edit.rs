//! `raftq edit`: changes fields of the selected jobs, with one request per job.

use std::time::Duration;

use raftq_api::{Amount, BulkAnswer, endpoints::EditRequest};

use raftq_types::resources::GPU;
use serde_json::{Map, Value, json};

use super::{
    Operation,
    action::{JobAction, RequiredSelector, apply_individually},
    report,
};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    parse::{field_assignment, resources, units},
    requests::resolve_selector,
};

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("changes")
    .args(["set", "gpus", "resource", "limit", "tenant", "max_fails", "time_limit", "grace"])
    .required(true)
    .multiple(true))]
pub struct EditArgs {
    #[command(flatten)]
    select: RequiredSelector,
    /// Set a spec field to a text or JSON value, such as `retries=3` or `needs.ram_mb=500`. `null` resets the field.
    /// Repeatable
    #[arg(long, value_name = "FIELD=VALUE", value_parser = parse_assignment)]
    set: Vec<(String, Value)>,
    /// Amount of GPUs to reserve, such as 2 or 0.5. 0 removes the request [default: unchanged]
    #[arg(long, value_name = "N")]
    gpus: Option<Amount>,
    /// Request a named resource or a worker label. An amount of 0 removes the request. Repeatable [default: unchanged]
    #[arg(long, value_name = "NAME[=AMOUNT]", value_parser = resources::parse_request)]
    resource: Vec<(String, Amount)>,
    /// Replace the job's limit groups, in the syntax of `raftq submit --limit`. Repeatable [default: unchanged]
    #[arg(long, value_name = "NAME[:MAX|:RATE]")]
    limit: Vec<String>,
    /// Tenant on whose behalf the job runs [default: unchanged]
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Put the job on hold once this many jobs in its group have failed [default: unchanged]
    #[arg(long, value_name = "N")]
    max_fails: Option<u32>,
    /// Time limit of each attempt [default: unchanged]
    #[arg(long, value_name = "TIME", value_parser = units::parse_duration)]
    time_limit: Option<Duration>,
    /// Time that the job gets to stop after its time limit, a cancellation or a worker's shutdown [default: unchanged]
    #[arg(long, value_name = "TIME", value_parser = units::parse_duration)]
    grace: Option<Duration>,
    /// Edit the job only if it still has this version from `raftq show --json` [default: any version]
    #[arg(long, value_name = "N")]
    if_version: Option<u64>,
}

impl EditArgs {
    /// Builds the request body, which is a JSON merge patch.
    fn patch(&self) -> Result<Map<String, Value>, String> {
        let mut assignments = self.set.clone();
        let gpus = self.gpus.iter().map(|amount| (GPU, amount));
        let requests: Map<String, Value> = gpus
            .chain(self.resource.iter().map(|(name, amount)| (name.as_str(), amount)))
            .map(|(name, amount)| (name.to_owned(), json!(Some(amount).filter(|_| amount.milli > 0))))
            .collect();
        let flags = [
            ("resources", (!requests.is_empty()).then(|| requests.into())),
            ("limits", (!self.limit.is_empty()).then(|| json!(self.limit))),
            ("tenant", self.tenant.as_deref().map(Value::from)),
            ("max_fails", self.max_fails.map(Value::from)),
            ("timeout_s", self.time_limit.map(|limit| limit.as_secs_f64().into())),
            ("grace_s", self.grace.map(|grace| grace.as_secs_f64().into())),
            ("version", self.if_version.map(Value::from)),
        ];
        // The flags come first, so that `--set resources.io=1` adds to `--gpus` instead of being overwritten.
        assignments.splice(..0, flags.into_iter().filter_map(|(field, value)| Some((field.to_owned(), value?))));
        let mut fields = Map::new();
        for (path, value) in assignments {
            set_field(&mut fields, &path, value)?;
        }
        Ok(fields)
    }
}

pub async fn edit(context: &CliContext, args: EditArgs) -> CliResult {
    context.warn_about_timeout();
    let patch = args.patch().map_err(CliError::usage)?;
    let action = JobAction::new(Operation::Edit(EditRequest(patch)), "edit", "edit --set retries=3");
    let target = &args.select;
    target.check(&action)?;
    let ids = match target.selection.is_by_property() || target.dry_run {
        true => resolve_selector::resolve_live_ids(context, &target.selection).await?,
        false => target.selection.ids(),
    };
    if target.dry_run || ids.is_empty() {
        let counts = BulkAnswer { matched: ids.len() as u64, ..BulkAnswer::default() };
        report::print_counts(context, &action, target, &counts)?;
        return Ok(ExitKind::Ok);
    }
    if !target.confirm(context, &action, ids.len() as u64)? {
        return Ok(ExitKind::Failed);
    }
    apply_individually(context, &ids, &action).await
}

/// Sets a field of the request. `needs.ram_mb` is a field of `needs`, which may have other fields already.
fn set_field(fields: &mut Map<String, Value>, path: &str, value: Value) -> Result<(), String> {
    let Some((outer, inner)) = path.split_once('.') else {
        fields.insert(path.to_owned(), value);
        return Ok(());
    };
    match fields.entry(outer).or_insert_with(|| Value::Object(Map::new())) {
        Value::Object(object) => set_field(object, inner, value),
        _ => Err(format!("cannot set `{outer}` both as a whole and in parts; use only one form")),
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

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        args: EditArgs,
    }

    #[test]
    fn edit_with_flags_builds_one_merge_patch() {
        let line = "edit -g night --gpus 0.5 --resource io=0 --set resources.disk=2 --tenant acme --max-fails 3";
        let patch = TestCli::parse_from(line.split(' ')).args.patch().expect("the flags do not conflict");
        let expected = json!({ "resources": { "gpu": 0.5, "io": null, "disk": 2 }, "tenant": "acme", "max_fails": 3 });
        assert_eq!(Value::from(patch), expected);
    }

    #[test]
    fn edit_without_changes_is_rejected() {
        assert!(TestCli::try_parse_from(["edit", "17"]).is_err());
    }
}
