//! What `raftq join` notes in a worker's credentials directory, in `join.json`.

use std::{path::Path, sync::Arc};

use raftq_common::small_file;
use serde::{Deserialize, Serialize};

use super::credentials::CredentialsDir;

const FILE: &str = "join.json";
const MACHINE_ID: &str = "/etc/machine-id";

#[derive(Debug, Serialize, Deserialize)]
pub struct JoinRecord {
    pub host: String,
    /// Tells apart clones that keep the hostname. Empty if the system has none.
    machine_id: String,
    /// The queues of the join token.
    queues: Vec<Arc<str>>,
}

impl JoinRecord {
    pub fn of_this_machine(queues: Vec<Arc<str>>) -> Self {
        let machine_id = small_file::read_to_string(Path::new(MACHINE_ID)).unwrap_or_default();
        Self { host: raftq_worker::host_name(), machine_id: machine_id.trim().to_owned(), queues }
    }

    pub fn read(credentials: &CredentialsDir) -> Option<Self> {
        serde_json::from_str(&small_file::read_to_string(&credentials.path().join(FILE)).ok()?).ok()
    }

    pub fn write(&self, credentials: &CredentialsDir) -> Result<(), crate::error::CliError> {
        let path = credentials.path().join(FILE);
        small_file::replace(&path, serde_json::json!(self).to_string(), small_file::PRIVATE_MODE)
            .map_err(|error| super::credentials::file_error("write", &path, &error))
    }

    pub fn is_from_other_machine(&self) -> bool {
        let own = Self::of_this_machine(Vec::new());
        self.host != own.host || self.machine_id != own.machine_id
    }

    /// Returns the queues that the join token names in full, if it excludes the queue `default`.
    pub fn default_queues(&self) -> Option<Vec<String>> {
        let mut names = Vec::new();
        for queue in &self.queues {
            match queue.strip_suffix('*') {
                Some(prefix) if "default".starts_with(prefix) => return None,
                Some(_) => {}
                None if **queue == *"default" => return None,
                None => names.push(queue.to_string()),
            }
        }
        (!names.is_empty()).then_some(names)
    }
}
