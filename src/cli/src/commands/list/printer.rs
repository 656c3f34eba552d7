//! Prints list results. Terminal output is buffered to size the columns, and piped output is streamed page by page.

use raftq_api::{ErrorBody, json::big_numbers};
use raftq_types::error_code::ErrorCode;
use serde_json::json;

use super::{columns, export::ExportTable, heading, table};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    requests::job_json::JobJson,
};

pub struct ListPrinter<'a> {
    context: &'a CliContext,
    /// The columns of piped output.
    fields: Vec<String>,
    layout: table::Layout,
    export: Option<ExportTable>,
    /// The buffered jobs for terminal output.
    buffered: Vec<JobJson>,
    count: usize,
    /// The requested IDs that do not exist.
    missing: Vec<u64>,
}

impl<'a> ListPrinter<'a> {
    pub fn new(
        context: &'a CliContext,
        fields: Vec<String>,
        layout: table::Layout,
        export: Option<ExportTable>,
    ) -> Self {
        Self { context, fields, layout, export, buffered: Vec::new(), count: 0, missing: Vec::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Prints or buffers the next page.
    pub fn push_page(&mut self, mut jobs: Vec<JobJson>) -> Result<(), CliError> {
        let output = &self.context.output;
        let printed_count = self.count;
        self.count += jobs.len();
        self.missing.extend(jobs.iter().filter(|job| job.missing).map(JobJson::id));

        if output.is_json() {
            let text: Vec<String> = jobs.iter().map(|job| big_numbers::restore_numbers(job.raw.to_string())).collect();
            if text.is_empty() {
                return Ok(());
            }
            let prefix = if printed_count == 0 { JSON_PREFIX } else { "," };
            return Ok(output.raw((prefix.to_owned() + &text.join(",")).as_bytes())?);
        }

        jobs.retain(|job| !job.missing);
        if let Some(export) = &mut self.export {
            return jobs.iter().try_for_each(|job| export.push(job));
        }
        if output.is_terminal() {
            self.buffered.append(&mut jobs);
        } else {
            self.print_rows(&jobs)?;
        }
        Ok(())
    }

    /// Completes the output. `next` is the cursor after the last job, if more jobs match.
    pub fn finish(self, next: Option<String>) -> CliResult {
        let output = &self.context.output;
        let is_empty = self.is_empty();
        if let Some(export) = self.export {
            export.print(|lines| output.line(lines))?;
        } else if output.is_json() {
            let prefix = if is_empty { JSON_PREFIX } else { "" };
            output.line(&format!(r#"{prefix}],"next":{}}}"#, json!(next)))?;
        } else if output.is_terminal() && (!self.buffered.is_empty() || self.missing.is_empty()) {
            print_table(self.context, &self.buffered, &self.layout)?;
        }

        if let Some(next) = next.filter(|_| !output.is_json()) {
            output.note(&format!("more jobs match; use --limit N, or continue with --after {next}"));
        }
        for id in &self.missing {
            let error = ErrorBody::new(ErrorCode::NotFound.as_str(), format!("there is no job {id}"));
            output.report_rejection("job", *id, &error);
        }
        Ok(ExitKind::ok_if(self.missing.is_empty()))
    }

    fn print_rows(&self, jobs: &[JobJson]) -> Result<(), CliError> {
        let headings: Vec<&str> = self.fields.iter().map(|field| heading(field)).collect();
        let row = |job: &JobJson| self.fields.iter().map(|field| columns::text(field, job)).collect();
        Ok(self.context.output.rows(&headings, &jobs.iter().map(row).collect::<Vec<_>>())?)
    }
}

/// The start of the API response. `--json` prints all pages as one object.
const JSON_PREFIX: &str = r#"{"jobs":["#;

pub fn print_table(context: &CliContext, jobs: &[JobJson], layout: &table::Layout) -> Result<(), CliError> {
    match jobs {
        [] => Ok(context.output.line("no jobs")?),
        jobs => {
            Ok(context.output.raw(table::render_table(jobs, layout, context.output.render_context()).as_bytes())?)
        }
    }
}
