//! `raftq list`: shows jobs, with every filter that the API supports.

mod columns;
mod export;
mod limit;
mod printer;
mod sort;
pub mod table;

use raftq_api::{ErrorBody, Field, JobRecord, JobStatus, endpoints::JobListQuery};
use raftq_client::ClientError;
use tokio::time::Instant;

use self::{
    export::{ExportFormat, ExportTable},
    limit::LimitArg,
    sort::SortKey,
};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    parse::selector::{Members, SelectorArgs},
    requests::{batches, lookup, pagination::PAGE_MAX},
};

/// Returns the text that `--help` prints below the flags.
pub fn help_notes() -> String {
    let fields: Vec<&str> = Field::ALL.iter().map(|field| field.name()).collect();
    format!("{NOTES}\n\nFields for -o and --filter: {}.\n\n{EXAMPLES}", fields.join(", "))
}

const NOTES: &str = "\
A filter compares fields with = != < <= > >= =~ !~ and `in (...)`, and combines comparisons with `and`, `or`, `not` \
and parentheses. Use dots for nested fields, as in `needs.ram_mb > 500`. Times can be written as yesterday, 06:10, 2h \
or 2026-12-24.

-o also accepts `command` (the command line), `error` (the worker's error message), `result`, and keys such as \
`params.lr` and `result.loss`. In a filter, use ops.args.argv, ops.args.shell and ops.history.error instead of \
`command` and `error`.";
const EXAMPLES: &str = "\
Examples:
  raftq list --running
  raftq list --since yesterday --state failed
  raftq list --queue mail --search ann@example.org
  raftq list --group sweep --format csv -o index,params,result > results.csv
  raftq list --group sweep --sort result.loss --limit 5 -o index,params,result
  raftq list --group nightly --state failed -o +worker,run_ms,peak_ram_mb
  raftq list --filter 'priority < 0 and name =~ \"night\"'";

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    select: SelectorArgs,
    /// Comma-separated fields to show, such as `id,state,exit_code`. Start with `+` to add fields, as in `+unique`
    /// [default: the standard columns]
    #[arg(help_heading = "Output", long = "output", short = 'o', value_name = "FIELDS", allow_hyphen_values = true)]
    fields: Option<String>,
    /// Export a table with a header for spreadsheets, including archived jobs. Parameters and the keys of JSON results
    /// become columns [default: aligned columns on a terminal, and tab-separated lines in a pipe]
    #[arg(help_heading = "Output", long, value_name = "FORMAT", value_enum)]
    format: Option<ExportFormat>,
    /// With --group, include the jobs that a rerun or a corrected row has replaced. An export then also includes
    /// earlier batches
    #[arg(help_heading = "Job selection", long, requires = "group")]
    history: bool,
    /// Show only jobs that are waiting, scheduled or retrying
    #[arg(
        help_heading = "Job selection",
        long = "waiting",
        alias = "pending",
        conflicts_with_all = ["running", "error", "finished"]
    )]
    pending: bool,
    /// Show only running jobs
    #[arg(help_heading = "Job selection", long, conflicts_with_all = ["error", "finished"])]
    running: bool,
    /// Show only jobs that failed or are on hold
    #[arg(help_heading = "Job selection", long = "failed", alias = "error", hide = true, conflicts_with = "finished")]
    error: bool,
    /// Show only finished jobs. A failed job that waits for `raftq retry` is not finished
    #[arg(help_heading = "Job selection", long)]
    finished: bool,
    /// Show only jobs that no worker has claimed
    #[arg(help_heading = "Job selection", long)]
    unclaimed: bool,
    /// Wait until at least one job matches, or until --timeout expires
    #[arg(long)]
    wait: bool,
    /// Sort jobs in the order in which they will run instead of by ID
    #[arg(help_heading = "Output", long)]
    by_priority: bool,
    /// Sort jobs by a field, such as `result.loss`. Start with `-` for descending order. Jobs without a value come last
    /// [default: by ID]
    #[arg(help_heading = "Output", long, value_name = "FIELD", allow_hyphen_values = true)]
    #[arg(conflicts_with_all = ["by_priority", "similar", "after", "wait"])]
    sort: Option<SortKey>,
    /// Group jobs by status, exit code and failure reason, and show this many jobs per group. To group failures by
    /// their error messages, use `raftq failures` [default: no grouping]
    #[arg(help_heading = "Output", long, value_name = "N")]
    similar: Option<u32>,
    #[command(flatten)]
    limit: LimitArg,
    /// Continue from the cursor that an earlier list printed [default: the first page]
    #[arg(help_heading = "Output", long, value_name = "CURSOR")]
    after: Option<String>,
}

const FIELDS: [&str; 8] = ["id", "state", "priority", "queue", "name", "attempts", "received_at", "ended_at"];
/// The fields for `--similar`, with the grouping fields first.
const SIMILAR_FIELDS: [&str; 7] = ["id", "state", "exit_code", "fail_reason", "queue", "name", "ended_at"];
const SIMILAR: &str = "similar";
/// The duration of one long poll.
const LONG_POLL_MS: u64 = 5_000;

pub async fn run(context: &CliContext, mut args: ListArgs) -> CliResult {
    if args.format.is_some() && context.output.is_json() {
        return Err(CliError::usage("cannot combine --format with --json"));
    }

    lookup::check_selection(context, &args.select).await?;
    args.select = args.select.with_members(args.members());

    args.select.archived |= args.format.is_some();

    if let Some(group) = args.select.group.as_ref().filter(|_| args.format.is_some() && args.select.members.is_some()) {
        batches::warn_if_incomplete(context, group).await;
    }

    let mut fields = output_fields(context, &args)?;
    let mut layout = table::Layout::new(args.fields.as_deref());
    let is_terminal = args.prints_table(context);
    let mut query = args.query();
    query.fields = Some(if is_terminal { layout.api_fields() } else { columns::api_fields(&fields).join(",") });
    if is_terminal && layout.is_standard() && args.similar.is_none() && args.sort.is_none() && args.has_default_order()
    {
        return print_newest(context, &args, query, &layout).await;
    }

    // `similar` is the group size. The API adds this field automatically and rejects it in a field list.
    if args.similar.is_some() && !layout.has_column(SIMILAR) {
        fields.push(SIMILAR.to_owned());
        layout.add_column(SIMILAR);
    }

    let export = args.format.map(|format| ExportTable::new(format, fields.clone()));
    let mut listing = printer::ListPrinter::new(context, fields, layout, export);
    if let Some(key) = &args.sort {
        let limit = usize::try_from(args.effective_limit(is_terminal)).unwrap_or(usize::MAX);
        // One more job shows whether the limit omits any.
        let sorted = sort::read_sorted(context, &args.select, query, key, limit.saturating_add(1));
        let mut jobs = sorted.await.map_err(with_cli_columns)?;
        if jobs.len() > limit {
            context.output.note(&format!("showing the first {limit} jobs; use --limit N to show more"));
            jobs.truncate(limit);
        }
        listing.push_page(jobs)?;
        return listing.finish(None);
    }

    loop {
        let next = read_pages(context, &args, &query, &mut listing).await?;
        if !args.wait || !listing.is_empty() || args.limit.jobs == 0 {
            let is_empty = listing.is_empty();
            let exit = listing.finish(next)?;
            if is_empty {
                hint_archived_matches(context, &args).await;
            }
            return Ok(exit);
        }

        if context.wait_deadline().is_some_and(|end| Instant::now() >= end) {
            return Err(CliError::TimedOut("timed out waiting for a matching job".into()));
        }
    }
}

/// Returns the fields to print. The defaults depend on the output format.
fn output_fields(context: &CliContext, args: &ListArgs) -> Result<Vec<String>, CliError> {
    let defaults: &[&str] = match (args.similar, args.format) {
        (Some(_), _) => &SIMILAR_FIELDS,
        (None, Some(_)) => &export::DEFAULT_COLUMNS,
        (None, None) => &FIELDS,
    };
    let mut fields = chosen_fields(defaults, args.fields.as_deref());
    if context.output.is_json() && args.has_standard_fields() {
        fields.push("status".to_owned());
    }

    if args.similar.is_none() && fields.iter().any(|field| field == SIMILAR) {
        return Err(CliError::usage("the field `similar` requires --similar N, which groups similar jobs"));
    }
    Ok(fields)
}

async fn print_newest(context: &CliContext, args: &ListArgs, query: JobListQuery, layout: &table::Layout) -> CliResult {
    let (jobs, has_older) = table::fetch_newest(context, query, args.limit.jobs).await.map_err(with_cli_columns)?;
    printer::print_table(context, &jobs, layout)?;
    if has_older {
        context.output.note(&format!("showing the newest {} jobs; use --limit N to show more", jobs.len()));
    }
    if jobs.is_empty() {
        hint_archived_matches(context, args).await;
    }
    Ok(ExitKind::Ok)
}

/// Prints a hint on a terminal if the result is empty but archived jobs match.
async fn hint_archived_matches(context: &CliContext, args: &ListArgs) {
    let excludes_archived = !args.select.includes_archived() && args.has_default_order();
    if !excludes_archived || !context.output.is_terminal() {
        return;
    }
    let query = JobListQuery {
        archived: Some(true),
        order: Some("newest".to_owned()),
        fields: Some(Field::join(&[Field::Id])),
        limit: Some(1),
        similar: None,
        ..args.query()
    };
    let found = context.read_job_page::<JobRecord>(&query).await;
    // The hint is optional, so ignore errors.
    if found.is_ok_and(|page| !page.jobs.is_empty()) {
        context.output.note("older jobs match: add --archived to see them");
    }
}

/// Reads all pages up to the limit. Returns the next cursor if more jobs match.
async fn read_pages(
    context: &CliContext,
    args: &ListArgs,
    query: &JobListQuery,
    listing: &mut printer::ListPrinter<'_>,
) -> Result<Option<String>, CliError> {
    let mut remaining = args.effective_limit(args.prints_table(context));
    let mut after = args.after.clone();
    for ids in args.select.id_chunks(PAGE_MAX) {
        while remaining > 0 {
            let limit = Some(remaining.min(PAGE_MAX as u64) as usize);
            let wait_ms = (args.wait && listing.is_empty()).then_some(LONG_POLL_MS);
            let query = JobListQuery { ids: ids.clone(), limit, after, wait_ms, ..query.clone() };
            let page = context.read_job_page(&query).await.map_err(with_cli_columns)?;

            remaining = remaining.saturating_sub(page.jobs.len() as u64);
            after = page.next;
            listing.push_page(page.jobs)?;
            context.output.check_stdout_open()?;
            if after.is_none() {
                break;
            }
        }
    }
    Ok(after)
}

/// Adds the CLI's own columns to an error that lists the valid job fields.
fn with_cli_columns(failure: CliError) -> CliError {
    match failure {
        CliError::Client(ClientError::Refused(error))
            if error.details.get("field").is_some_and(|name| name == "fields") =>
        {
            let message = format!("{}, {}, {}, {}", error.message, columns::ERROR, columns::COMMAND, columns::RESULT);
            CliError::Client(ClientError::Refused(ErrorBody { message, ..error }))
        }
        other => other,
    }
}

fn heading(field: &str) -> &str {
    field.strip_suffix("_at").unwrap_or(field)
}

/// `+a,b` adds to the usual fields. `a,b` replaces them.
fn chosen_fields(defaults: &[&str], typed: Option<&str>) -> Vec<String> {
    let defaults = defaults.iter().map(ToString::to_string);
    let split = |text: &str| text.split(',').filter(|field| !field.is_empty()).map(str::to_owned).collect::<Vec<_>>();
    match typed {
        None => defaults.collect(),
        Some(typed) => match typed.strip_prefix('+') {
            Some(more) => defaults.chain(split(more)).collect(),
            None => split(typed),
        },
    }
}

impl ListArgs {
    /// Returns false if `-o` lists exactly the fields to print.
    fn has_standard_fields(&self) -> bool {
        self.fields.as_deref().is_none_or(|fields| fields.starts_with('+'))
    }

    /// An export has the same rows as the group's results. A list also shows earlier batches, which may need a repair.
    fn members(&self) -> Members {
        if self.history {
            Members::All
        } else if self.format.is_some() {
            Members::Batch
        } else {
            Members::Current
        }
    }

    fn prints_table(&self, context: &CliContext) -> bool {
        context.output.is_terminal() && self.format.is_none()
    }

    /// Returns whether the user specified no starting point or order, so that the newest jobs can be shown.
    fn has_default_order(&self) -> bool {
        self.after.is_none() && !self.by_priority && !self.wait && self.select.ids.is_empty() && self.limit.jobs > 0
    }

    /// Returns the number of jobs to show. Explicit IDs are never truncated. Piped output has no default limit, because
    /// a program cannot detect the truncation.
    fn effective_limit(&self, is_terminal: bool) -> u64 {
        let is_unlimited = !self.select.ids.is_empty() || !(is_terminal || self.limit.is_explicit);
        if is_unlimited && self.limit.jobs > 0 { u64::MAX } else { self.limit.jobs }
    }

    /// Returns the statuses that a flag such as `--running` selects.
    fn flag_statuses(&self) -> Option<&[JobStatus]> {
        if self.pending {
            Some(&JobStatus::WAITING)
        } else if self.running {
            Some(&JobStatus::LEASED)
        } else if self.error {
            Some(&[JobStatus::Error, JobStatus::Buried])
        } else if self.finished {
            Some(&JobStatus::FINAL)
        } else {
            None
        }
    }

    /// Builds the query without the IDs, which may not fit in one request.
    fn query(&self) -> JobListQuery {
        let selection =
            self.flag_statuses().map_or_else(|| self.select.clone(), |statuses| self.select.with_statuses(statuses));
        JobListQuery {
            unclaimed: self.unclaimed.then_some(true),
            order: self.by_priority.then(|| "priority".to_owned()),
            similar: self.similar.map(|similar| similar as usize),
            ..selection.properties()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_replaced_or_added() {
        assert_eq!(chosen_fields(&FIELDS, None), FIELDS);
        assert_eq!(chosen_fields(&FIELDS, Some("id,status")), ["id", "status"]);
        assert_eq!(chosen_fields(&FIELDS, Some("+unique"))[FIELDS.len()..], ["unique"]);
    }

    #[test]
    fn time_flags_are_combined_with_filter() {
        let mut args = crate::tests::list_args("raftq list --since 1000000000001 --until 2000000000002");
        args.select.filter = Some("id = 1 or id = 2".to_owned());
        let since = "not (ended_at < 1000000000001 or status = buried and changed_at < 1000000000001)";
        let filter = format!("(id = 1 or id = 2) and {since} and received_at < 2000000000002");
        assert_eq!(args.query().filter.as_ref(), Some(&filter));
        assert!(raftq_api::Filter::parse(&filter).is_ok());
    }

    #[test]
    fn failed_alias_selects_failed_jobs() {
        for line in ["raftq list --failed", "raftq list --error"] {
            assert_eq!(crate::tests::list_args(line).query().status.as_deref(), Some("error,buried"));
        }
    }
}
