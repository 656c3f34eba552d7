//! Logs in the user who creates a cluster, as its administrator.

use std::path::PathBuf;

use raftq_api::{
    TokenRequest,
    endpoints::{CreateToken, ListTokens},
};
use raftq_client::Client;
use raftq_common::token::Secret;
use tokio::time::Instant;

use crate::{
    error::CliError,
    requests::{
        credential_store::CredentialStore,
        credentials::{CredentialsDir, ReachedCluster},
    },
    setup::{Account, Layout},
};

const ADMINISTRATOR: &str = "admin";

/// Returns the directory that has the administrator's token. Root needs no copy, because it has the admin socket.
pub async fn log_in(client: &Client, layout: &Layout, deadline: Instant) -> Result<PathBuf, CliError> {
    let cluster = ReachedCluster::fetch(client, deadline).await?;
    let (account, directory) = if layout.is_packaged {
        vacate_default_directory(&cluster)?
    } else {
        (Account::current(), CredentialsDir::new(&layout.config_dir.join(ADMINISTRATOR)))
    };

    let secret = match account.run(|| Ok(directory.token()))? {
        Some(stored) if is_administrator(client, &stored, deadline).await? => stored,
        _ => create_token(client, deadline).await?,
    };

    account.run(|| {
        directory.create()?;
        directory.overwrite(&cluster.trust)?;
        directory.record_id(&cluster)?;
        directory.save_token(&secret)
    })?;
    Ok(directory.path().to_owned())
}

/// Returns the user and that user's default directory. A login to another cluster stays available by its addresses.
fn vacate_default_directory(cluster: &ReachedCluster) -> Result<(Account, CredentialsDir), CliError> {
    let (account, store) = match Account::behind_sudo() {
        Some((account, home)) => (account, Some(CredentialStore(home.join(".config/raftq")))),
        None => (Account::current(), CredentialStore::of_user()),
    };
    let store = store.ok_or_else(|| CliError::usage("root has no home directory"))?;

    let directory = store.default_directory();
    account.run(|| {
        let is_same =
            directory.belongs_to(cluster) || cluster.trust.servers.iter().any(|server| directory.knows(server));
        match directory.servers().unwrap_or_default().first() {
            Some(server) if !is_same => directory.move_to(&store.other_directory(server)),
            _ => Ok(()),
        }
    })?;
    Ok((account, directory))
}

/// Returns whether the token is as good as a new one, as it is when the setup is repeated.
async fn is_administrator(client: &Client, secret: &Secret, deadline: Instant) -> Result<bool, CliError> {
    let records = client.endpoint(ListTokens).deadline(deadline).send().await?.tokens;
    let stored = records.into_iter().map(|record| record.token).find(|token| *token.id == *secret.id());
    Ok(stored.is_some_and(|token| {
        let is_permanent = token.revoked_at.is_none() && token.expires_at.is_none();
        let has_all_queues = token.queues.iter().all(|queue| &**queue == "*");
        is_permanent && has_all_queues && token.roles.iter().any(|role| &**role == "admin")
    }))
}

/// The token never expires, because root can create another one on this machine at any time.
async fn create_token(client: &Client, deadline: Instant) -> Result<Secret, CliError> {
    let secret = Secret::draw();
    let request = TokenRequest {
        id: secret.id().into(),
        name: ADMINISTRATOR.into(),
        user: None,
        roles: vec!["admin".into()],
        queues: Vec::new(),
        speaks_for_others: false,
        run_as: None,
        sha256: secret.hexadecimal_digest().into(),
        expires_at: None,
    };
    client.endpoint(CreateToken).body(&request).deadline(deadline).send().await?;
    Ok(secret)
}
