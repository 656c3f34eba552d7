//! `raftq results` and `raftq inputs`: print the results of selected jobs, or of the jobs that a job depends on.

use raftq_api::{
    Field, JobId, JobState, JobStatus, MaybeKnown, ResultRecord,
    endpoints::{JobListQuery, LeasedPageQuery, ListDependencies, ListGroupResults, ListInputs, PageQuery},
    json::big_numbers,
};
use raftq_types::error_code::ErrorCode;
use serde::Deserialize;
use serde_json::json;

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{
        format::{Cell, ColumnWidth, Style, pluralize, render_columns, truncate_to_width},
        vocabulary::{describe_error, state_cell},
    },
    parse::{
        reject,
        selector::{Members, SelectorArgs},
        units::IdRange,
    },
    requests::{decoded::Decoded, job_json::JobJson, lookup, pagination::PAGE_MAX},
};

const COLUMNS: [(&str, ColumnWidth); 4] = [
    ("ID", ColumnWidth::Content),
    ("STATE", ColumnWidth::Content),
    ("NAME", ColumnWidth::Capped),
    ("RESULT", ColumnWidth::Fill),
];
/// Where `--params` inserts its columns.
const PARAMS_COLUMNS: std::ops::Range<usize> = 3..3;
const SELECTION_ADVICE: &str = "select jobs with a flag such as --group; `raftq result ID` prints one job's result, \
                                and `raftq inputs ID` the results of its dependencies";

#[derive(Debug, clap::Args)]
#[command(mut_arg("ids", |ids| ids.hide(true).value_parser(reject::<IdRange>(SELECTION_ADVICE))))]
pub struct ResultsArgs {
    #[command(flatten)]
    select: SelectorArgs,
    /// Include each job's index and parameters
    #[arg(long)]
    params: bool,
}

#[derive(Debug, clap::Args)]
pub struct InputsArgs {
    /// Job ID [default: the job that runs this command]
    id: Option<u64>,
    /// Include each job's index and parameters
    #[arg(long)]
    params: bool,
}

/// The fields that the JSON of a result has beyond those that scripts rely on.
#[derive(Clone, Copy)]
struct ResultFields {
    params: bool,
}

/// The list to read.
enum Source {
    Group(String),
    /// The jobs with these properties, unless the selection is an entire group.
    Selection(Box<JobListQuery>),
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

pub async fn run(context: &CliContext, args: ResultsArgs) -> CliResult {
    if !args.select.is_by_property() {
        return Err(CliError::usage(SELECTION_ADVICE));
    }
    lookup::require_selection(context, &args.select).await?;

    let source = Source::select(&args.select);

    print(context, source, ResultFields { params: args.params }).await
}

pub async fn inputs(context: &CliContext, args: InputsArgs) -> CliResult {
    print(context, Source::inputs_of(args.id)?, ResultFields { params: args.params }).await
}

/// Exits with 1 unless every result is available, so that a script cannot mistake a partial list for a complete list.
async fn print(context: &CliContext, source: Source, shown: ResultFields) -> CliResult {
    let render_context = context.output.render_context();
    let mut totals = Totals::default();
    let mut rows = Vec::new();
    let mut after = None;
    loop {
        let page = source.read_page(context, shown, after).await?;
        totals.add(&page);

        for mut result in page.results {
            if context.output.is_terminal() {
                let mut row = to_row(&result, render_context.width);
                if shown.params {
                    row.splice(PARAMS_COLUMNS, params_cells(&result, render_context.width));
                }
                rows.push(row);
                continue;
            }

            if let Some(fields) = result.raw.as_object_mut() {
                fields.retain(|name, _| shown.params || !matches!(name.as_str(), "index" | "params"));
            }
            context.output.json(&result.raw)?;
        }

        after = page.next;
        if after.is_none() {
            break;
        }
    }

    if !rows.is_empty() {
        let mut columns = COLUMNS.to_vec();
        if shown.params {
            columns.splice(PARAMS_COLUMNS, [("INDEX", ColumnWidth::Content), ("PARAMS", ColumnWidth::Capped)]);
        }
        context.output.raw(render_columns(&columns, &rows, render_context).as_bytes())?;
    }

    if let Some(note) = totals.describe_gaps(&source) {
        context.output.note(&note);
    }
    Ok(ExitKind::ok_if(totals.unsuccessful + totals.deleted == 0))
}

impl Source {
    fn select(selection: &SelectorArgs) -> Self {
        match (&selection.group, selection.property_count()) {
            (Some(group), 1) => Self::Group(group.clone()),
            _ => {
                let selection = SelectorArgs { archived: true, ..selection.with_members(Members::Batch) };
                Self::Selection(Box::new(selection.properties()))
            }
        }
    }

    fn inputs_of(id: Option<u64>) -> Result<Self, CliError> {
        let variable = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
        match (id, variable("RAFTQ_JOB_ID"), variable("RAFTQ_LEASE")) {
            (Some(id), ..) | (None, Some(id), None) => Ok(Self::Dependencies(id)),
            (None, Some(id), Some(lease)) => Ok(Self::OwnJob { id, lease }),
            (None, None, _) => Err(CliError::usage(
                "cannot read results: this command runs outside a job; specify an ID, or use `raftq results --group NAME`",
            )),
        }
    }

    async fn read_page(
        &self,
        context: &CliContext,
        shown: ResultFields,
        after: Option<String>,
    ) -> Result<Page, CliError> {
        let query = PageQuery { limit: None, after };
        let id = match self {
            Self::Group(name) => return context.request(ListGroupResults(name.clone())).query(&query).send_as().await,
            Self::Selection(selection) => return Box::pin(read_selected(context, selection, shown, query.after)).await,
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
                Source::Selection(_) => "no job matches the selection".to_owned(),
                Source::Dependencies(id) | Source::OwnJob { id, .. } => {
                    format!("job {id} has no dependency results; for its own result, run `raftq result {id}`")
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

/// Reads a page of jobs, and converts the jobs to the form in which the cluster lists a group's results.
async fn read_selected(
    context: &CliContext,
    selection: &JobListQuery,
    shown: ResultFields,
    after: Option<String>,
) -> Result<Page, CliError> {
    let fields =
        [Field::Id, Field::Name, Field::Status, Field::State, Field::FailReason, Field::ErrorLine, Field::Outcome];
    let fields = [&fields[..], if shown.params { &[Field::Index, Field::Params][..] } else { &[] }].concat();
    let fields = Some(Field::join(&fields));
    let limit = Some(PAGE_MAX);
    let page = context.read_job_page::<JobJson>(&JobListQuery { fields, limit, after, ..selection.clone() }).await?;

    // A job that has continued has no result of its own.
    let jobs = page.jobs.iter().filter(|job| job.continued_as.is_none());
    let results = jobs.map(|job| Decoded::new(result_record(job)).map_err(anyhow::Error::from));
    Ok(Page { results: results.collect::<Result<_, _>>()?, deleted: 0, next: page.next })
}

/// Converts a listed job to the format of the results endpoints.
fn result_record(job: &JobJson) -> serde_json::Value {
    let mut record = json!({ "id": job.id(), "name": job.name, "status": job.status, "state": job.raw["state"] });
    record["index"] = job.raw["index"].clone();
    record["params"] = job.raw["params"].clone();

    if job.succeeded() {
        record["result"] = job.outcome.result.to_value();
    } else if job.state() == Some(JobState::Failed) {
        record["fail_reason"] = json!(job.typed.fail_reason);
        record["error"] = json!(job.error_line);
    }

    record.as_object_mut().expect("the record is an object").retain(|_, value| !value.is_null());
    record
}

fn is_denied(failure: &CliError) -> bool {
    failure.rejection().is_some_and(|error| error.code == ErrorCode::Forbidden || error.code == ErrorCode::NotFound)
}

/// Truncates the result to `width`, so that a table of large results fits in memory.
fn to_row(result: &Decoded<ResultRecord>, width: usize) -> Vec<Cell> {
    let error = describe_error(result.fail_reason.as_deref(), result.error.as_deref());
    let state = match &result.status {
        None => Cell::new("deleted", Style::Plain),
        Some(_) => state_cell(result.state.as_ref().and_then(MaybeKnown::known)),
    };
    let value = result.raw.get("result").map(|value| big_numbers::restore_numbers(value.to_string()));
    vec![
        result.id.to_string().into(),
        state,
        result.name.as_deref().unwrap_or("-").into(),
        truncate_to_width(&value.or(error).unwrap_or_default(), width).into(),
    ]
}

fn params_cells(result: &Decoded<ResultRecord>, width: usize) -> [Cell; 2] {
    ["index", "params"].map(|field| {
        let text = result.raw.get(field).map(|value| big_numbers::restore_numbers(value.to_string()));
        truncate_to_width(text.as_deref().unwrap_or("-"), width).into()
    })
}
