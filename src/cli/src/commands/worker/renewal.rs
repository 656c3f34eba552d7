//! Keeps the credentials of a joined worker current: its token, the CA certificates and the members' addresses.
//!
//! The cluster decides when the token is due. The previous token stays valid after a renewal, so no request fails, and
//! a crash at any point leaves a usable token on disk.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use raftq_api::{
    ErrorBody,
    endpoints::{RenewWorkerToken, ShowCa, TokenRenewal},
};
use raftq_client::{Client, ClientError};
use raftq_common::small_file::{self, PUBLIC_MODE};
use raftq_types::error_code::ErrorCode;
use tokio::{task::spawn_blocking, time::sleep};

use crate::{
    context::CliContext,
    error::CliError,
    requests::{
        credentials::{CredentialsDir, digest_of, file_error},
        join_record::JoinRecord,
    },
};

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const STALE_HINT: &str = "If this machine has missed a rotation of the CAs or its token has expired, it cannot recover";
const JOIN_HINT: &str = "To join again, run `raftq cluster join-command --worker` on the cluster, and then run its \
                         output on this machine";

/// Returns the record of the join from which the worker's token comes, and warns if another machine made it.
pub fn check_join_record(context: &CliContext) -> Option<JoinRecord> {
    let record = JoinRecord::read(joined_credentials(context)?)?;
    if record.is_from_other_machine() {
        context.output.note(&format!(
            "these credentials were copied from another machine ({}). Machines that share credentials lock each other \
             out when they renew the token. {JOIN_HINT}",
            record.host
        ));
    }
    Some(record)
}

/// Copies the CA into `directory` for commands of other users, who cannot enter a credentials directory.
pub fn share_ca(context: &CliContext, directory: &Path) -> Result<Option<PathBuf>, CliError> {
    let credentials = context.credentials.as_ref().filter(|credentials| credentials.has_ca(context.ca.as_deref()));
    let Some(ca) = credentials.and_then(CredentialsDir::ca) else { return Ok(None) };

    let path = directory.join("ca.pem");
    write_shared_ca(&path, &ca)?;
    Ok(Some(path))
}

/// Never returns. Does nothing unless the worker's token comes from a credentials directory.
pub async fn keep_current(context: &CliContext, shared_ca: Option<&Path>) -> ! {
    let Some(credentials) = joined_credentials(context) else { std::future::pending::<!>().await };
    // An outage must not hide a rejection that follows it.
    let mut was_outage = None;
    loop {
        match check(&context.client, credentials, shared_ca).await {
            Ok(interval) => {
                was_outage = None;
                sleep(interval).await;
            }
            Err(failure) => {
                let is_outage = is_outage(&failure);
                if was_outage.replace(is_outage) != Some(is_outage) {
                    let note = format!("cannot renew this worker's credentials; retrying: {failure}");
                    context.output.note(&if is_outage { note } else { format!("{note}. {STALE_HINT}. {JOIN_HINT}") });
                }
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Returns whether the nodes are unavailable, which says nothing about the worker's credentials.
fn is_outage(failure: &CliError) -> bool {
    match failure {
        CliError::Client(ClientError::Unreachable { cause, .. }) => {
            !["not signed by any CA", "certificate", "TLS"].into_iter().any(|phrase| cause.contains(phrase))
        }
        CliError::Client(ClientError::NoLeader { .. } | ClientError::Timeout { .. }) => true,
        _ => false,
    }
}

/// Says how a joined worker gets a new token after the cluster has rejected its token or its CA is outdated.
pub fn add_join_hint(failure: CliError, context: &CliContext) -> CliError {
    match failure {
        failure if joined_credentials(context).is_none() => failure,
        CliError::Client(ClientError::Refused(error)) if error.code == ErrorCode::Unauthorized => {
            ClientError::Refused(ErrorBody { message: format!("{}. {JOIN_HINT}", error.message), ..error }).into()
        }
        failure @ CliError::Client(ClientError::Unreachable { .. }) => {
            context.output.note(&format!("this machine may have missed a rotation of the CAs. {JOIN_HINT}"));
            failure
        }
        failure => failure,
    }
}

fn joined_credentials(context: &CliContext) -> Option<&CredentialsDir> {
    let has_token =
        |credentials: &&CredentialsDir| std::path::absolute(credentials.token_path()).ok() == context.token_file;
    context.credentials.as_ref().filter(has_token)
}

/// Returns the time until the next check.
async fn check(client: &Client, credentials: &CredentialsDir, shared_ca: Option<&Path>) -> Result<Duration, CliError> {
    let trust = client.endpoint(ShowCa).send().await?;
    let received = trust.clone();
    let responder = client.current();
    let interval = Duration::from_millis(trust.check_after_ms);
    if !on_disk(credentials, move |directory| directory.update(&received, &responder)).await? {
        return Ok(interval);
    }

    if let Some(store) = client.trust_store() {
        store.replace(&trust.ca)?;
    }
    if let Some(path) = shared_ca.map(Path::to_owned) {
        let ca = trust.ca.clone();
        on_disk(credentials, move |_| write_shared_ca(&path, &ca)).await?;
    }

    if trust.renew_token {
        let secret = on_disk(credentials, CredentialsDir::pending_token).await?;
        let request = TokenRenewal { token: digest_of(&secret), ca_version: trust.ca_version };
        client.endpoint(RenewWorkerToken).body(&request).without_key().send().await?;
        let stored = secret.clone();
        on_disk(credentials, move |directory| directory.save_token(&stored)).await?;
        client.use_token(secret);
    }
    Ok(interval)
}

fn write_shared_ca(path: &Path, ca: &str) -> Result<(), CliError> {
    if small_file::read_to_string(path).is_ok_and(|stored| stored == ca) {
        return Ok(());
    }
    small_file::replace(path, ca, PUBLIC_MODE).map_err(|error| file_error("write", path, &error))
}

/// A slow disk must not delay the renewal of leases, which runs on this thread.
async fn on_disk<T: Send + 'static>(
    credentials: &CredentialsDir,
    access: impl FnOnce(&CredentialsDir) -> Result<T, CliError> + Send + 'static,
) -> Result<T, CliError> {
    let credentials = credentials.clone();
    spawn_blocking(move || access(&credentials)).await.map_err(anyhow::Error::from)?
}
