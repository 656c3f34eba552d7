//! Identifies jobs for people, and formats the JSON that users attach to them.

use raftq_api::{Field, JobRecord, OpRecord, json::big_numbers, spec::exec_args::format_command_line};
use serde_json::{Value, json};
use unicode_width::UnicodeWidthStr;

use super::{
    format::{sanitize_line, truncate_to_width},
    format_cell,
};

/// The fields that [`subject`] requires.
pub const SUBJECT_FIELDS: [Field; 5] = [Field::Id, Field::Name, Field::Groups, Field::Index, Field::Params];
/// The maximum width of a name, and of the parameters, within a sentence.
const INLINE_WIDTH_MAX: usize = 60;

/// Returns `sweep[30]` for a job with an index, using its name or else its group. Only the name is shortened to fit
/// `width`, because the index is what distinguishes the jobs.
pub fn indexed_name(job: &JobRecord, width: usize) -> Option<String> {
    let index = format!("[{}]", job.index?);
    let name = job.name.as_ref().or(job.groups.first()).map_or_default(|name| sanitize_line(name));
    Some(truncate_to_width(&name, width.saturating_sub(index.width())) + &index)
}

/// Returns `job 17`, or `job 17 (sweep[30] lr=0.1)` for a job with an index, a key or parameters.
pub fn subject(job: &JobRecord) -> String {
    format!("job {}{}", job.id, qualifier(job))
}

/// Returns the part of [`subject`] that follows the ID.
pub fn qualifier(job: &JobRecord) -> String {
    let params = params(job).map(|params| truncate_to_width(&sanitize_line(&params), INLINE_WIDTH_MAX));
    let key = || Some(truncate_to_width(&sanitize_line(job.key.as_ref()?), INLINE_WIDTH_MAX));
    let parts: Vec<String> = indexed_name(job, INLINE_WIDTH_MAX).or_else(key).into_iter().chain(params).collect();
    if parts.is_empty() { String::new() } else { format!(" ({})", parts.join(" ")) }
}

/// Formats the parameters as `lr=0.1 seed=3`.
pub fn params(job: &JobRecord) -> Option<String> {
    pairs(&job.params.to_value())
}

/// Formats an object like [`params`].
pub fn pairs(object: &Value) -> Option<String> {
    let pairs: Vec<String> =
        object.as_object()?.iter().map(|(name, value)| format!("{name}={}", plain_text(value))).collect();
    (!pairs.is_empty()).then(|| pairs.join(" "))
}

/// Returns a string without quotes, and any other value as JSON on one line.
pub fn plain_text(value: &Value) -> String {
    big_numbers::restore_numbers(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
}

/// Formats a value as indented JSON, and notes how many lines after the first `lines_max` are omitted.
pub fn indented_json(value: &Value, lines_max: usize) -> String {
    let text = big_numbers::restore_numbers(format!("{value:#}"));
    let mut lines = text.lines();
    let shown = lines.by_ref().take(lines_max).collect::<Vec<_>>().join("\n");
    match lines.count() {
        0 => shown,
        omitted => format!("{shown}\n… and {omitted} more; add --all to see every line"),
    }
}

/// Returns the job's title. Requires the field `title`.
pub fn title(job: &JobRecord) -> String {
    job.title.clone().unwrap_or_else(|| command(&job.ops))
}

/// The command line of a job's first op, or its kind and the start of its body.
pub fn command(ops: &[OpRecord]) -> String {
    let Some(op) = ops.first() else { return String::new() };
    let work = big_numbers::restore_numbers(describe_op(op));
    let first = match op.kind.as_str() {
        "exec" | "exec_to_files" | "exec_as" | "" => work,
        kind => match op.args.to_value().get("seconds").filter(|seconds| kind == "sleep" && seconds.is_number()) {
            Some(seconds) => format!("sleep {}", big_numbers::restore_numbers(seconds.to_string())),
            None => format!("{kind} {work}").trim_end().to_owned(),
        },
    };
    match ops.len() - 1 {
        0 => first,
        more => format!("{first} (+{more})"),
    }
}

/// Formats an op's work as a user would type it.
pub fn describe_op(op: &OpRecord) -> String {
    let args = op.args.to_value();
    if let Some(argv) = args["argv"].as_array() {
        return format_command_line(argv.iter().filter_map(Value::as_str));
    }
    if let Some(shell) = args["shell"].as_str() {
        return shell.to_owned();
    }
    match (&op.body, args) {
        (None, Value::Null) => String::new(),
        (None, args) => args.to_string(),
        (Some(body), _) => format_cell("body", &json!(body)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::requests::decoded::sample;

    #[test]
    fn name_sweep_job_in_narrow_column_keeps_the_index() {
        let job = json!({ "id": 7, "groups": ["learning-rates"], "index": 30, "params": { "lr": "0.1", "n": 3 } });
        let job = sample::<JobRecord>(job);
        assert_eq!(indexed_name(&job, 10).as_deref(), Some("learn…[30]"));
        assert_eq!(subject(&job), "job 7 (learning-rates[30] lr=0.1 n=3)");
        assert_eq!(subject(&sample::<JobRecord>(json!({ "id": 7, "name": "load" }))), "job 7");
    }

    #[test]
    fn indent_long_json_reports_the_omitted_lines() {
        assert_eq!(indented_json(&json!([1, 2, 3]), 2), "[\n  1,\n… and 3 more; add --all to see every line");
    }
}
