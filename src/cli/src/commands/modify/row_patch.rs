//! Replaces the placeholders of an edit with each job's stored parameters (docs/reference/tables.md, Placeholders).

use std::collections::{BTreeMap, BTreeSet};

use raftq_api::{JobId, JobRecord, endpoints::EditRequest};
use serde_json::{Map, Value};

use crate::{
    output::job_text::plain_text,
    parse::field_assignment::coerce_value,
    spec_args::{
        RowRequest, expand_index,
        placeholders::{self, Segment, has_placeholder, shell_text_position},
        shell_text::reference_columns,
    },
};

/// The fields that hold shell text, into which no value is pasted.
const SHELL_FIELDS: [&str; 2] = ["shell", "on_failure_run"];
const OUTPUT_FIELDS: [&str; 2] = ["stdout_file", "stderr_file"];

/// A patch as the user wrote it.
pub struct RowPatch {
    pub fields: Map<String, Value>,
    pub requests: Vec<RowRequest>,
    /// The paths of `--set`, whose types are known only once the placeholders are replaced.
    pub assigned: Vec<String>,
}

/// The parameters of one job.
struct Parameters {
    columns: Vec<String>,
    values: Vec<String>,
    index: Option<u64>,
}

impl RowPatch {
    pub fn may_have_placeholders(&self) -> bool {
        let (filled, shell) = self.texts();
        filled.iter().chain(&shell).any(|text| text.contains('{') || text.contains("%a"))
    }

    /// Returns the patch of each job, or `None` if nothing differs between them. Braces are ordinary text if no job has
    /// parameters.
    pub fn fill(&self, jobs: &[JobRecord]) -> Result<Option<BTreeMap<JobId, EditRequest>>, String> {
        let columns = all_columns(jobs);

        // Unlike the rows of a table, a job from an application has parameters without their variables.
        if let Some(Value::String(text)) = self.fields.get("shell") {
            let rewritten = reference_columns(text, &columns)?;
            if rewritten != *text {
                return Err(format!(
                    "cannot edit the jobs: an edit does not fill in shell text; write it as: {rewritten}"
                ));
            }
        }

        let (filled, _) = self.texts();
        let unknown = filled.iter().flat_map(|text| placeholders::unknown_names(text, &columns)).next();
        let uses_parameters = filled.iter().any(|text| has_placeholder(text, &columns));
        if let Some(name) = unknown.filter(|_| !uses_parameters && !columns.is_empty()) {
            let advice = placeholders::advice(name, &columns);
            return Err(format!("cannot edit the jobs: `{{{name}}}` matches none of their parameters{advice}"));
        }

        if !columns.is_empty() {
            self.check_references(&columns).map_err(|cause| format!("cannot edit the jobs: {cause}"))?;
        }

        let mut patches = BTreeMap::new();
        for job in jobs {
            let patch = self.fill_for(&Parameters::of(job), &columns);
            patches.insert(job.id, patch.map_err(|cause| format!("cannot edit job {}: {cause}", job.id))?);
        }
        let is_shared = self.requests.is_empty() && patches.values().all(|patch| patch.0 == self.fields);
        Ok((!is_shared).then_some(patches))
    }

    fn check_references(&self, columns: &[String]) -> Result<(), String> {
        let (filled, shell) = self.texts();
        let variables: Vec<String> = columns.iter().map(|column| placeholders::variable_name(column)).collect();
        for text in &shell {
            placeholders::check_shell_names(text, columns)?;
            placeholders::check_no_placeholder(text, columns)?;
            placeholders::check_variables(text, &variables)?;
        }
        filled.iter().try_for_each(|text| placeholders::check_names(text, columns))
    }

    fn fill_for(&self, job: &Parameters, columns: &[String]) -> Result<EditRequest, String> {
        let mut fields = self.fields.clone();
        for (name, value) in &mut fields {
            self.fill_value(name, value, job, columns)?;
        }
        for request in &self.requests {
            let (path, value) = request.parse(&job.substitute(&request.template, columns, false)?)?.into_field();
            set_field(&mut fields, &path, value)?;
        }
        Ok(EditRequest(fields))
    }

    fn fill_value(&self, path: &str, value: &mut Value, job: &Parameters, columns: &[String]) -> Result<(), String> {
        let field = path.rsplit('.').next().unwrap_or(path);
        match value {
            Value::String(text) if !SHELL_FIELDS.contains(&field) => {
                let filled = job.substitute(text, columns, OUTPUT_FIELDS.contains(&field))?;
                let is_assigned = filled != *text && self.assigned.iter().any(|assigned| assigned == path);
                *value = if is_assigned { coerce_value(path, &filled) } else { filled.into() };
            }
            Value::Array(items) => {
                let shell_text = shell_position(field, items);
                for (_, item) in items.iter_mut().enumerate().filter(|(at, _)| Some(*at) != shell_text) {
                    self.fill_value(&format!("{path}[]"), item, job, columns)?;
                }
            }
            Value::Object(members) => {
                for (name, member) in members {
                    self.fill_value(&format!("{path}.{name}"), member, job, columns)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the texts in which placeholders are replaced, and the shell texts.
    fn texts(&self) -> (Vec<&str>, Vec<&str>) {
        let mut filled: Vec<&str> = self.requests.iter().map(|request| request.template.as_str()).collect();
        let mut shell = Vec::new();
        let mut unvisited: Vec<(&str, &Value)> =
            self.fields.iter().map(|(name, value)| (name.as_str(), value)).collect();

        while let Some((field, value)) = unvisited.pop() {
            match value {
                Value::String(text) if SHELL_FIELDS.contains(&field) => shell.push(text.as_str()),
                Value::String(text) => filled.push(text),
                Value::Array(items) => {
                    let shell_text = shell_position(field, items);
                    let field_at = |at: usize| if Some(at) == shell_text { SHELL_FIELDS[0] } else { "" };
                    unvisited.extend(items.iter().enumerate().rev().map(|(at, item)| (field_at(at), item)));
                }
                Value::Object(members) => unvisited.extend(members.iter().map(|(name, value)| (name.as_str(), value))),
                _ => {}
            }
        }
        (filled, shell)
    }
}

impl Parameters {
    fn of(job: &JobRecord) -> Self {
        let params = job.params.to_value();
        let text = |value: &Value| if value.is_null() { String::new() } else { plain_text(value) };
        let members = params.as_object().into_iter().flatten();
        let (columns, values) = members.map(|(name, value)| (name.clone(), text(value))).unzip();
        Self { columns, values, index: job.index.and_then(|index| u64::try_from(index).ok()) }
    }

    /// `columns` are those of all selected jobs, so that a job that lacks one is an error.
    fn substitute(&self, text: &str, columns: &[String], is_output: bool) -> Result<String, String> {
        let fill = |segment: Segment<'_>| match (segment, self.index.filter(|_| is_output)) {
            (Segment::Literal(text), Some(index)) => Ok(expand_index(text, index)),
            (Segment::Literal(text), None) => Ok(text.to_owned()),
            (Segment::Column(column), _) => match self.columns.iter().position(|own| *own == columns[column]) {
                Some(own) if is_output => Ok(self.values[own].replace('%', "%%")),
                Some(own) => Ok(self.values[own].clone()),
                None => Err(format!("it has no parameter `{}`", columns[column])),
            },
        };
        placeholders::split(text, columns).into_iter().map(fill).collect()
    }
}

/// Sets a field of the request. `needs.ram_mb` is a field of `needs`, which may have other fields already.
pub fn set_field(fields: &mut Map<String, Value>, path: &str, value: Value) -> Result<(), String> {
    let Some((outer, inner)) = path.split_once('.') else {
        fields.insert(path.to_owned(), value);
        return Ok(());
    };
    match fields.entry(outer).or_insert_with(|| Value::Object(Map::new())) {
        Value::Object(object) => set_field(object, inner, value),
        _ => Err(format!("cannot set `{outer}` both as a whole and in parts; use only one form")),
    }
}

fn all_columns(jobs: &[JobRecord]) -> Vec<String> {
    jobs.iter().flat_map(|job| Parameters::of(job).columns).collect::<BTreeSet<_>>().into_iter().collect()
}

fn shell_position(field: &str, items: &[Value]) -> Option<usize> {
    let argv: Vec<String> = items.iter().map(plain_text).collect();
    shell_text_position(&argv).filter(|_| field == "argv")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fill(fields: &Value, jobs: &Value) -> Result<Option<Vec<Value>>, String> {
        let fields = fields.as_object().unwrap().clone();
        let patch = RowPatch { fields, requests: Vec::new(), assigned: vec!["retries".to_owned()] };
        let patches = patch.fill(&serde_json::from_str::<Vec<JobRecord>>(&jobs.to_string()).unwrap())?;
        Ok(patches.map(|patches| patches.into_values().map(|patch| patch.0.into()).collect()))
    }

    #[test]
    fn fill_patch_uses_each_jobs_parameters_outside_shell_text() {
        let patch = json!({ "argv": ["sh", "-c", "echo $0", "{lr}"], "retries": "{n}", "stdout_file": "%a-{lr}" });
        let jobs = json!([{ "id": 1, "index": 7, "params": { "lr": "5%", "n": "2" } }]);
        let expected = json!({ "argv": ["sh", "-c", "echo $0", "5%"], "retries": 2, "stdout_file": "7-5%%" });
        assert_eq!(fill(&patch, &jobs), Ok(Some(vec![expected])));
    }

    #[test]
    fn fill_patch_without_matching_parameter_fails_unless_no_job_has_any() {
        let patch = json!({ "argv": ["train", "{lr}"] });
        assert_eq!(fill(&patch, &json!([{ "id": 1 }])), Ok(None));
        assert!(fill(&patch, &json!([{ "id": 1, "params": { "LR": 1 } }])).unwrap_err().contains("did you mean `LR`?"));
        let in_shell_text = json!({ "argv": ["sh", "-c", "train {lr}"] });
        let error = fill(&in_shell_text, &json!([{ "id": 1, "params": { "lr": 1 } }])).unwrap_err();
        assert!(error.contains("$RAFTQ_PARAM_lr"), "{error}");
        let mixed = json!([{ "id": 1, "params": { "lr": 1 } }, { "id": 2 }]);
        assert_eq!(fill(&patch, &mixed).unwrap_err(), "cannot edit job 2: it has no parameter `lr`");
    }
}
