//! Warns about the settings of a submission that had no effect.

use std::collections::{BTreeMap, BTreeSet};

use raftq_api::{SubmitAnswer, SubmitResult};

/// The settings of a submission that had no effect.
#[derive(Default)]
pub struct IgnoredSettings {
    /// The existing jobs that were not updated, by the fields that differ.
    jobs: BTreeMap<Vec<Box<str>>, Vec<u64>>,
    /// The existing jobs that have failed, and that the submission did not retry.
    failed_holders: BTreeSet<u64>,
    /// The warnings that each request would repeat.
    messages: BTreeSet<String>,
}

impl IgnoredSettings {
    pub fn add(&mut self, result: &SubmitResult) {
        if let Some(id) = result.id.filter(|_| !result.differs.is_empty()) {
            self.jobs.entry(result.differs.clone()).or_default().push(id.0);
        }
    }

    pub fn add_warnings(&mut self, response: &SubmitAnswer) {
        self.messages.extend(response.warnings.iter().flatten().cloned());
        self.failed_holders.extend(response.failed_holders.iter().map(|id| id.0));
    }

    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let jobs = self.jobs.iter().map(|(fields, ids)| {
            let fields = fields.join(", ");
            match &ids[..] {
                [id] => format!("job {id} already exists and keeps its own {fields}"),
                ids => {
                    format!("job {} and {} more already exist and keep their own {fields}", ids[0], ids.len() - 1)
                }
            }
        });
        let failed = self.failed_holders.first().map(|id| match self.failed_holders.len() - 1 {
            0 => format!("job {id} has failed and still holds its unique key, so it does not run"),
            more => {
                format!("job {id} and {more} more have failed and still hold their unique keys, so they do not run")
            }
        });
        jobs.chain(failed).chain(self.messages.iter().cloned())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unchanged_jobs_are_reported_together() {
        let mut ignored = IgnoredSettings::default();
        for (id, differs) in [(17, &["retries"][..]), (18, &["retries"]), (19, &[]), (20, &["cwd", "env"])] {
            ignored.add(&serde_json::from_value(json!({ "ok": true, "id": id, "differs": differs })).unwrap());
        }
        let expected = [
            "job 20 already exists and keeps its own cwd, env",
            "job 17 and 1 more already exist and keep their own retries",
        ];
        assert_eq!(ignored.warnings().collect::<Vec<_>>(), expected);
    }
}
