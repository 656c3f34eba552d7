//! The spec that all jobs of a list of commands, an array or a table share.

use std::collections::BTreeMap;

use raftq_api::{Spec, command_key, text_digest};

/// The variable that tells a job of an array or a table its index.
pub const INDEX_VARIABLE: &str = "RAFTQ_INDEX";

#[derive(Debug)]
pub struct SpecTemplate {
    pub spec: Spec,
    /// The environment is the same for all jobs, so a request contains it once.
    pub environment: Option<BTreeMap<String, String>>,
    /// If set, each job gets a unique key made from its line and this directory.
    key_directory: Option<String>,
}

impl SpecTemplate {
    pub fn new(mut spec: Spec, key_directory: Option<String>) -> Self {
        Self { environment: spec.environment.take(), key_directory, spec }
    }

    /// Returns the template for jobs that always belong to a group. A generated name starts with `prefix`.
    pub fn grouped(mut spec: Spec, prefix: &str) -> Self {
        if spec.groups.is_empty() {
            // A resubmission with `--once` must use the group of the jobs that already exist.
            let key = spec.tenant.as_ref().and_then(|tenant| Some(text_digest(&(spec.unique.as_ref()?, tenant))));
            let from_key =
                key.as_deref().or(spec.unique.as_deref()).and_then(|key| key.get(key.len().checked_sub(8)?..));
            let suffix = from_key.map_or_else(|| format!("{:08x}", rand::random::<u32>()), str::to_owned);
            spec.groups.push(format!("{prefix}-{suffix}").into());
        }
        Self::new(spec, None)
    }

    pub fn with_line(&self, line: String) -> Spec {
        let mut spec = Spec { shell: Some(line), ..self.spec.clone() };
        if let Some(directory) = &self.key_directory {
            spec.unique = Some(command_key(&spec, Some(directory)).into());
        }
        spec
    }

    pub fn with_index(&self, index: u64) -> Spec {
        let mut spec = Spec { index: i64::try_from(index).ok(), ..self.spec.clone() };
        for path in [&mut spec.stdout_file, &mut spec.stderr_file].into_iter().flatten() {
            *path = expand_index(path, index);
        }
        if spec.sleep.is_none() {
            // The node completes a derived unique key with the variables, so each index gets its own key.
            spec.env.get_or_insert_default().insert(INDEX_VARIABLE.to_owned(), index.to_string());
        } else if let Some(key) = &spec.unique {
            spec.unique = Some(format!("{key}[{index}]").into());
        }
        spec
    }
}

/// Replaces `%a` in an output path. Leaves `%j` and `%%` to the worker, so that workers of any version can run the job.
pub fn expand_index(path: &str, index: u64) -> String {
    let index = index.to_string();
    path.split("%%").map(|part| part.replace("%a", &index)).collect::<Vec<_>>().join("%%")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expand_index_keeps_other_placeholders() {
        assert_eq!(expand_index("%a-%j-%%a-%%%a", 7), "7-%j-%%a-%%7");
    }

    #[test]
    fn with_index_keeps_the_released_key_and_variable() {
        let spec = Spec { shell: Some("true".into()), unique: Some("key".into()), ..Spec::default() };
        let job = serde_json::json!(SpecTemplate::new(spec, None).with_index(7));
        let expected =
            serde_json::json!({ "shell": "true", "unique": "key", "index": 7, "env": { "RAFTQ_INDEX": "7" } });
        assert_eq!(job, expected);
    }
}
