//! The spec that all jobs of a list of commands or of an array share.

use std::collections::BTreeMap;

use raftq_api::{Spec, command_key};

/// The variable that tells a job of an array its index.
const INDEX_VARIABLE: &str = "RAFTQ_INDEX";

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

    pub fn with_line(&self, line: String) -> Spec {
        let mut spec = Spec { shell: Some(line), ..self.spec.clone() };
        if let Some(directory) = &self.key_directory {
            spec.unique = Some(command_key(&spec, Some(directory)).into());
        }
        spec
    }

    pub fn with_index(&self, index: u64) -> Spec {
        let mut spec = self.spec.clone();
        if spec.sleep.is_none() {
            // The node completes a derived unique key with the variables, so each index gets its own key.
            spec.env.get_or_insert_default().insert(INDEX_VARIABLE.to_owned(), index.to_string());
        } else if let Some(key) = &spec.unique {
            spec.unique = Some(format!("{key}[{index}]").into());
        }
        spec
    }
}
