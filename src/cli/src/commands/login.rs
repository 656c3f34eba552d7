//! `raftq login`: stores a token, together with the addresses and the CA of its cluster.

use std::{
    io::{IsTerminal, Read},
    time::Duration,
};

use raftq_api::{
    LoginRequest,
    endpoints::{LogIn, ShowCa},
};
use raftq_client::{Client, ClientError, Options};
use raftq_common::{small_file, tls::CaFingerprint, token::Secret};
use tokio::time::Instant;

use crate::{
    GlobalArgs,
    error::{CliError, CliResult, ExitKind},
    output::Console,
    requests::{
        credential_store::{self, CredentialStore},
        credentials::{CredentialsDir, HTTP, HTTPS, ReachedCluster, configured_servers, file_error},
    },
};

/// A member that takes longer to respond cannot be named later.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads a token from standard input, validates the token, and stores it for later commands.
pub fn run(output: Console, mut global_args: GlobalArgs) -> CliResult {
    // An earlier login provides the servers and the CA, unless the user specifies others.
    let selected = credential_store::select(&global_args);
    let mut keeps_connection = false;
    if let Some(directory) = selected.as_ref().filter(|directory| directory.servers().is_ok()) {
        credential_store::apply_connection(&mut global_args, directory)?;
        keeps_connection =
            !GlobalArgs::names_servers() && global_args.ca.as_ref().is_none_or(|ca| *ca == directory.ca_path());
    }

    // Nothing is stored until the cluster has accepted the token.
    let secret = read_token(output)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let client = connect(&global_args, &secret)?;
    let request = LoginRequest { token: secret.reveal().into() };
    let response = runtime.block_on(client.endpoint(LogIn).body(&request).send())?;

    let directory = match selected {
        Some(directory) if keeps_connection => {
            directory.record_login(&[])?;
            directory
        }
        selected => runtime.block_on(save_connection(output, &global_args, &client, &secret, selected))?,
    };
    let path = directory.save_token(&secret)?;

    let user = response.you.as_ref().map_or("", |you| &*you.user);
    output.note(&format!("logged in as {user}; the token is stored in {}", path.display()));
    Ok(ExitKind::Ok)
}

fn read_token(output: Console) -> Result<Secret, CliError> {
    if std::io::stdin().is_terminal() {
        output.note("paste the token, then press Enter and Ctrl-D");
    }
    let mut text = String::new();
    std::io::stdin().take(1_000).read_to_string(&mut text)?;
    Secret::parse(&text).map_err(|problem| CliError::usage(problem.to_string()))
}

fn connect(global_args: &GlobalArgs, secret: &Secret) -> Result<Client, ClientError> {
    let mut options = Options::new(global_args.server.clone());
    options.timeout = global_args.timeout.unwrap_or(options.timeout);
    Client::with_token(options, global_args.ca.as_deref(), Some(secret.clone()))
}

/// A login replaces an earlier one at the same address, but never moves commands without flags to another address.
fn choose_directory(output: Console, servers: &[String]) -> Result<CredentialsDir, CliError> {
    let store = CredentialStore::of_user()
        .ok_or_else(|| CliError::usage("this user has no home directory; specify a directory with --credentials"))?;
    let has_address = |directory: &CredentialsDir| servers.iter().any(|server| directory.knows(server));
    if let Some(directory) = store.directories().into_iter().find(has_address) {
        return Ok(directory);
    }

    let default = store.default_directory();
    if !default.has_token() {
        return Ok(default);
    }
    let server = servers.first().map_or("", String::as_str);
    output.note(&format!(
        "commands without flags still use the cluster in {}; select this one with --server {server}",
        default.path().display()
    ));
    Ok(store.other_directory(server))
}

/// Stores how to reach the cluster, and returns the directory for the token.
async fn save_connection(
    output: Console,
    global_args: &GlobalArgs,
    client: &Client,
    secret: &Secret,
    selected: Option<CredentialsDir>,
) -> Result<CredentialsDir, CliError> {
    let cluster = Box::pin(fetch_cluster_ca(global_args, client, secret)).await?;

    // The CA alone may have selected the directory, but a restored copy must not replace the login to its original.
    let selected = selected.filter(|directory| {
        global_args.credentials.is_some() || cluster.as_ref().is_none_or(|cluster| directory.belongs_to(cluster))
    });
    let directory = match selected {
        Some(directory) => directory,
        None => choose_directory(output, &global_args.server)?,
    };

    match &cluster {
        Some(cluster) => save_with_cluster_ca(&directory, client, cluster)?,
        None => Box::pin(save_without_cluster_ca(&directory, global_args, client)).await?,
    }
    Ok(directory)
}

/// Stores the CA and the servers that the cluster reported, and the addresses that the user specified.
fn save_with_cluster_ca(directory: &CredentialsDir, client: &Client, cluster: &ReachedCluster) -> Result<(), CliError> {
    directory.create()?;
    directory.forget_token()?;
    directory.overwrite(&cluster.trust)?;
    directory.record_id(cluster)?;
    directory.add_servers(&configured_servers(client))?;
    directory.record_login(&[])
}

/// Stores the servers and the CA that the user specified, and the members that respond.
async fn save_without_cluster_ca(
    directory: &CredentialsDir,
    global_args: &GlobalArgs,
    client: &Client,
) -> Result<(), CliError> {
    let ca_path = global_args.ca.as_ref().filter(|_| client.trust_store().is_some());
    let ca = ca_path.map(|path| small_file::read_to_string(path).map_err(|error| file_error("read", path, &error)));
    let ca = ca.transpose()?;
    let scheme = match (&ca, client.trust_store()) {
        (Some(_), _) => "",
        (None, Some(_)) => HTTPS,
        (None, None) => HTTP,
    };
    let servers: Vec<String> = configured_servers(client).iter().map(|server| format!("{scheme}{server}")).collect();

    client.learn_members(client.deadline()).await;
    client.confirm_members(Instant::now() + MEMBER_TIMEOUT).await;
    let members: Vec<String> = client.confirmed_servers().split(',').map(str::to_owned).collect();

    // After an interruption, the previous token must not go to the new servers.
    directory.create()?;
    directory.forget_token()?;
    directory.overwrite_fixed(&servers, ca.as_deref())?;
    directory.record_login(&members)
}

/// Returns the CA that the nodes hold, unless they hold none or the servers present another CA's certificate.
async fn fetch_cluster_ca(
    global_args: &GlobalArgs,
    client: &Client,
    secret: &Secret,
) -> Result<Option<ReachedCluster>, CliError> {
    let verifier = connect(global_args, secret)?;
    let Some(store) = verifier.trust_store() else { return Ok(None) };

    // A node with a company's certificate would also pass the check below, because it has both certificates.
    let bundle = global_args.ca.as_ref().and_then(|path| small_file::read_to_string(path).ok());
    let specified_cas = CaFingerprint::all_in(&bundle.unwrap_or_default());
    match client.endpoint(ShowCa).send().await {
        Ok(trust) if CaFingerprint::all_in(&trust.ca).iter().any(|ca| specified_cas.contains(ca)) => {
            store.replace(&trust.ca)?;
        }
        Ok(_) | Err(ClientError::Refused(_)) => return Ok(None),
        Err(error) => return Err(error.into()),
    }

    match ReachedCluster::fetch(&verifier, verifier.deadline()).await {
        Ok(cluster) => Ok(Some(cluster)),
        Err(ClientError::Unreachable { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
