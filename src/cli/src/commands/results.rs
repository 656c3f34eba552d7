//! `raftq results`: prints the results of a group's jobs, or of the jobs that a job depends on.

use raftq_api::{
    JobId, JobStatus, ResultRecord,
    endpoints::{LeasedPageQuery, ListDependencies, ListGroupResults, ListInputs, PageQuery},
    json::big_numbers,
};
use serde::Deserialize;

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{
        format::{Cell, ColumnWidth, Style, pluralize, render_columns, truncate_to_width},
        vocabulary::{describe_error, state_name},
    },
    parse::units,
    requests::{decoded::Decoded, legacy},
};

const COLUMNS: [(&str, ColumnWidth); 4] = [
    ("ID", ColumnWidth::Content),
    ("STATUS", ColumnWidth::Content),
    ("NAME", ColumnWidth::Capped),
    ("RESULT", ColumnWidth::Fill),
];

#[derive(Debug, clap::Args)]
pub struct ResultsArgs {
    /// Print the results of the jobs and groups that this job depends on [default: the job that runs this command]
    #[arg(value_name = "ID", value_parser = units::parse_job_id)]
    id: Option<u64>,
    /// Print the results of this group's jobs instead
    #[arg(long, short, value_name = "NAME", conflicts_with = "id", value_parser = units::parse_name)]
    group: Option<String>,
}

/// The list to read.
enum Source {
    Group(String),
    Dependencies(u64),
    /// The dependencies of the job that runs this command.
    OwnJob {
        id: u64,
        lease: u64,
    },
}

/// Unlike `ResultPage`, this type keeps the node's JSON of each result.
#[derive(Deserialize)]
struct Page {
    results: Vec<Decoded<ResultRecord>>,
    deleted: u64,
    next: Option<String>,
}

#[derive(Default)]
struct Totals {
    succeeded: u64,
    unsuccessful: u64,
    deleted: u64,
}

/// Exits with 1 unless every result is available, so that a script cannot mistake a partial list for a complete list.
pub async fn run(context: &CliContext, args: ResultsArgs) -> CliResult {
    let source = Source::select(args)?;
    let render_context = context.output.render_context();
    let (mut totals, mut rows, mut after) = (Totals::default(), Vec::new(), None);
    loop {
        let page = source.read_page(context, after).await;
        let page = page.map_err(|failure| legacy::explain_missing_route(failure, "read the results"))?;
        totals.add(&page);
        for result in &page.results {
            match context.output.is_terminal() {
                true => rows.push(to_row(result, render_context.width)),
                false => context.output.json(&result.raw)?,
            }
        }
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    if !rows.is_empty() {
        context.output.raw(render_columns(&COLUMNS, &rows, render_context).as_bytes())?;
    }
    if let Some(note) = totals.describe_gaps(&source) {
        context.output.note(&note);
    }
    Ok(ExitKind::ok_if(totals.unsuccessful + totals.deleted == 0))
}

impl Source {
    fn select(args: ResultsArgs) -> Result<Self, CliError> {
        let variable = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
        match (args.group, args.id, variable("RAFTQ_JOB_ID"), variable("RAFTQ_LEASE")) {
            (Some(group), ..) => Ok(Self::Group(group)),
            (None, Some(id), ..) | (None, None, Some(id), None) => Ok(Self::Dependencies(id)),
            (None, None, Some(id), Some(lease)) => Ok(Self::OwnJob { id, lease }),
            (None, None, None, _) => {
                Err(CliError::usage("cannot read results: this command runs outside a job; specify an ID or --group"))
            }
        }
    }

    async fn read_page(&self, context: &CliContext, after: Option<String>) -> Result<Page, CliError> {
        let query = PageQuery { limit: None, after };
        let id = match self {
            Self::Group(name) => return context.request(ListGroupResults(name.clone())).query(&query).send_as().await,
            Self::Dependencies(id) | Self::OwnJob { id, .. } => JobId(*id),
        };
        match (self, context.request(ListDependencies(id)).query(&query).send_as().await) {
            // A worker's token cannot read jobs, but the lease gives it access to this list.
            (Self::OwnJob { lease, .. }, Err(failure)) if is_denied(&failure) => {
                let query = LeasedPageQuery { lease: *lease, after: query.after };
                let page = context.request(ListInputs(id)).query(&query).send_as().await;
                page.map_err(|second| if is_denied(&second) { failure } else { second })
            }
            (_, page) => page,
        }
    }
}

impl Totals {
    fn add(&mut self, page: &Page) {
        self.deleted += page.deleted;
        for result in &page.results {
            match result.status {
                Some(JobStatus::Success) => self.succeeded += 1,
                Some(_) => self.unsuccessful += 1,
                None => self.deleted += 1,
            }
        }
    }

    /// Explains why results are missing, or why there are none.
    fn describe_gaps(&self, source: &Source) -> Option<String> {
        let total = self.succeeded + self.unsuccessful + self.deleted;
        if total == 0 {
            return Some(match source {
                Source::Group(name) => format!("group {name} has no jobs"),
                Source::Dependencies(id) | Source::OwnJob { id, .. } => {
                    format!("job {id} has no dependency results; for its own result and steps, run `raftq show {id}`")
                }
            });
        }
        let gaps = [(self.unsuccessful, "unfinished, failed or canceled"), (self.deleted, "deleted or inaccessible")];
        let gaps = gaps.into_iter().filter(|(count, _)| *count > 0).map(|(count, state)| format!("{count} {state}"));
        let gaps = gaps.collect::<Vec<_>>().join("; ");
        let missing = total - self.succeeded;
        (missing > 0).then(|| format!("no result for {missing} of {}: {gaps}", pluralize(total, "job")))
    }
}

fn is_denied(failure: &CliError) -> bool {
    failure.rejection().is_some_and(|error| error.code == "forbidden" || error.code == "not_found")
}

/// Truncates the result to `width`, so that a table of large results fits in memory.
fn to_row(result: &Decoded<ResultRecord>, width: usize) -> Vec<Cell> {
    let error = describe_error(result.fail_reason.as_deref(), result.error.as_deref());
    let state = match &result.status {
        None => "deleted",
        Some(JobStatus::Buried) if error.is_none() => "on hold",
        Some(status) => state_name(status, None),
    };
    let value = result.raw.get("result").map(|value| big_numbers::restore_numbers(value.to_string()));
    vec![
        result.id.to_string().into(),
        Cell::new(state, Style::for_status(state)),
        result.name.as_deref().unwrap_or("-").into(),
        truncate_to_width(&value.or(error).unwrap_or_default(), width).into(),
    ]
}
