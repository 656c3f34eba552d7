//! `raftq list --sort`. The cluster lists jobs only by ID or priority, so all pages are read first. Only the jobs
//! that can still be among the first are kept.

use std::{cmp::Ordering, pin::pin, str::FromStr};

use futures::TryStreamExt;
use raftq_api::endpoints::JobListQuery;

use super::columns;
use crate::{
    context::CliContext,
    error::CliError,
    output::job_text::plain_text,
    parse::selector::SelectorArgs,
    requests::{job_json::JobJson, pagination::PAGE_MAX},
};

#[derive(Clone, Debug)]
pub struct SortKey {
    column: String,
    is_descending: bool,
}

/// The parameters of a CSV table are text, so any text that reads as a number sorts as one.
enum SortValue {
    Number(f64),
    Text(String),
    Missing,
}

/// The first jobs among those that were added, and at most as many others.
struct FirstJobs<'k> {
    key: &'k SortKey,
    count: usize,
    jobs: Vec<(SortValue, JobJson)>,
}

impl FromStr for SortKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let column = text.strip_prefix('-').unwrap_or(text);
        if column.is_empty() || column.contains(',') {
            return Err(format!("invalid sort key '{text}': expected one field, such as result.loss or -run_ms"));
        }
        Ok(Self { column: column.to_owned(), is_descending: column != text })
    }
}

/// Returns the first `count` jobs in the order of the key.
pub async fn read_sorted(
    context: &CliContext,
    selection: &SelectorArgs,
    mut query: JobListQuery,
    key: &SortKey,
    count: usize,
) -> Result<Vec<JobJson>, CliError> {
    for field in columns::api_fields(std::slice::from_ref(&key.column)) {
        if let Some(fields) = query.fields.as_mut().filter(|fields| fields.split(',').all(|name| name != field)) {
            *fields = format!("{fields},{field}");
        }
    }

    let mut first = FirstJobs { key, count, jobs: Vec::new() };
    for ids in selection.id_chunks(PAGE_MAX) {
        let mut pages = pin!(context.list_jobs::<JobJson>(JobListQuery { ids, ..query.clone() }));
        while let Some(page) = pages.try_next().await? {
            page.into_iter().for_each(|job| first.add(job));
        }
    }
    Ok(first.finish())
}

impl FirstJobs<'_> {
    fn add(&mut self, job: JobJson) {
        self.jobs.push((self.key.value(&job), job));
        if self.jobs.len() > self.count.saturating_mul(2) {
            self.trim();
        }
    }

    fn finish(mut self) -> Vec<JobJson> {
        self.trim();
        self.jobs.into_iter().map(|(_, job)| job).collect()
    }

    /// The sort is stable, so equal jobs stay in the order of the list.
    fn trim(&mut self) {
        self.jobs.sort_by(|(left, _), (right, _)| self.key.compare(left, right));
        self.jobs.truncate(self.count);
    }
}

impl SortKey {
    fn value(&self, job: &JobJson) -> SortValue {
        let value = columns::value(&self.column, job);
        if value.is_null() {
            return SortValue::Missing;
        }
        let text = plain_text(&value);
        text.parse().ok().filter(|number: &f64| !number.is_nan()).map_or(SortValue::Text(text), SortValue::Number)
    }

    fn compare(&self, left: &SortValue, right: &SortValue) -> Ordering {
        let ascending = match (left, right) {
            (SortValue::Number(left), SortValue::Number(right)) => left.total_cmp(right),
            (SortValue::Text(left), SortValue::Text(right)) => left.cmp(right),
            (SortValue::Missing, SortValue::Missing) => return Ordering::Equal,
            (SortValue::Number(_), _) | (_, SortValue::Missing) => return Ordering::Less,
            _ => return Ordering::Greater,
        };
        if self.is_descending { ascending.reverse() } else { ascending }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::requests::decoded::sample;

    #[test]
    fn sort_by_parameter_compares_numbers_and_puts_missing_values_last() {
        let order = |key: &str, count| -> Vec<u64> {
            let values = [json!(null), json!("10"), json!("auto"), json!("1e-3"), json!(9)];
            let jobs = (1..).zip(values).map(|(id, lr): (u64, _)| sample(json!({ "id": id, "params": { "lr": lr } })));
            let mut first = FirstJobs { key: &key.parse().unwrap(), count, jobs: Vec::new() };
            jobs.for_each(|job| first.add(job));
            first.finish().iter().map(JobJson::id).collect()
        };
        assert_eq!(order("params.lr", usize::MAX), [4, 5, 2, 3, 1]);
        assert_eq!(order("-params.lr", 5), [2, 5, 4, 3, 1]);
        assert_eq!(order("params.lr", 1), [4]);
        assert_eq!(order("-params.lr", 2), [2, 5]);
    }
}
