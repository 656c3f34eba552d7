//! Reports output that is not stored, so that a part of a stream never passes for all of it.

use crate::{context::CliContext, output::format::pluralize, requests::output_reader::StreamName};

/// Says how much of a stream is missing, and how to read the rest.
pub fn report(context: &CliContext, job: u64, name: StreamName, missing: u64) {
    let name = name.as_str();
    let missing = pluralize(missing, "byte");
    context.output.note(&format!(
        "the {name} of job {job} is incomplete: it lacks {missing}, which no reachable node stores; to read only its \
         start or end, use `raftq logs {job}` with --head N or --tail N, where N lines do not reach the gap; to keep \
         all output, submit jobs with --{name} FILE"
    ));
}

/// Returns the line that stands for the bytes that are missing at this offset.
pub fn marker(offset: u64, missing: u64) -> String {
    let line_end = if offset == 0 { "" } else { "\n" };
    format!("{line_end}... omitting {missing} bytes ...\n")
}
