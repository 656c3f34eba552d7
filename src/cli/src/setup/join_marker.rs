//! Lets `raftq join` wait until its worker has registered.
//!
//! The join creates a file in the credentials directory, and the worker deletes it after a registration. The join cannot
//! ask the cluster instead, because neither of its tokens can list workers.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::{error::CliError, requests::credentials::file_error};

#[derive(Clone)]
pub struct JoinMarker(PathBuf);

impl JoinMarker {
    pub fn beside(token_file: &Path) -> Self {
        Self(token_file.with_file_name("joining"))
    }

    pub fn create(&self) -> Result<(), CliError> {
        fs::write(&self.0, "").map_err(|error| file_error("write", &self.0, &error))
    }

    pub fn exists(&self) -> bool {
        self.0.exists()
    }

    /// Uses another thread, because a slow disk must not delay the renewal of leases.
    pub fn clear(&self) {
        let path = self.0.clone();
        // Usually, no join is waiting and there is no file.
        drop(tokio::task::spawn_blocking(move || fs::remove_file(path)));
    }
}
