//! Lists the kinds of rows that a node stores, and the fields that have a value in them.

use std::collections::BTreeMap;

use raftq_core::rows::{Row, RowKey};
use raftq_types::template::SubmittedAt;
use serde_json::Value;

use super::*;

pub fn kind(key: &RowKey) -> String {
    format!("{key:?}").split('(').next().unwrap_or_default().to_owned()
}

/// The paths of all fields that row types have, and whether a row of this node has a value there.
pub fn fields(node: &Node) -> BTreeMap<String, bool> {
    let mut fields = BTreeMap::new();
    for row in rows(node).into_iter().flat_map(|(_, row)| by_type(row)) {
        collect_fields(String::new(), &serde_json::to_value(row).expect("a row is plain data"), &mut fields);
    }
    fields
}

/// Splits rows of different kinds into parts of the same types.
fn by_type(row: Row) -> Vec<Row> {
    match row {
        Row::Spec(spec) => vec![Row::Born(spec, SubmittedAt::default())],
        Row::Born(mut spec, submitted_at) => {
            let failure_job = Arc::make_mut(&mut spec).failure_job.take();
            failure_job.into_iter().chain([spec]).map(|spec| Row::Born(spec, submitted_at)).collect()
        }
        Row::DeferredChildren(jobs) => jobs.into_iter().map(|spec| Row::Born(spec, SubmittedAt::default())).collect(),
        Row::ScheduleSpans(schedule, _) => vec![Row::Schedule(schedule)],
        Row::Done(job, attempt) => vec![Row::Job(job), Row::Attempt(attempt)],
        Row::LearnedOf(learned, _) => vec![Row::Learned(learned)],
        Row::WorkerAndMore(worker, owner, more) => {
            vec![Row::Worker(worker.clone()), Row::WorkerAndMore(worker, owner, more)]
        }
        Row::ChildWithSharedResult(child, outcome) => vec![Row::Child(child, Some(outcome))],
        other => vec![other],
    }
}

fn collect_fields(path: String, value: &Value, fields: &mut BTreeMap<String, bool>) {
    let has_value = match value {
        Value::Null => false,
        Value::Bool(is_so) => *is_so,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(all) => {
            all.iter().for_each(|value| collect_fields(format!("{path}[]"), value, fields));
            !all.is_empty()
        }
        Value::Object(all) => {
            all.iter().for_each(|(name, value)| collect_fields(format!("{path}.{name}"), value, fields));
            !all.is_empty()
        }
    };
    *fields.entry(path).or_default() |= has_value;
}

/// All rows of the state, by key.
fn rows(node: &Node) -> Vec<(RowKey, Row)> {
    let typed = |(family, key, bytes): (&str, Vec<u8>, Vec<u8>)| {
        let family = rows::FAMILIES.iter().find(|known| known.name == family).copied()?;
        let key = rows::decode_key(family, &key)?;
        Some((key, codec::decode(Format::ROW, &bytes).expect("a row can be read")))
    };
    node.local_rows().into_iter().filter_map(typed).collect()
}

pub fn kinds(node: &Node) -> BTreeSet<String> {
    rows(node).iter().map(|(key, _)| kind(key)).collect()
}
