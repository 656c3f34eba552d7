//! State that all commands share: the client, the output and the overall deadline.

mod request;

use std::{borrow::Cow, path::PathBuf, time::Duration};

use raftq_api::json::big_numbers;
use raftq_client::{Call, Client, Options, TIMEOUT_DEFAULT};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::{
    GlobalArgs,
    error::CliError,
    output::Console,
    parse::units,
    requests::{
        credentials::{CredentialsDir, configured_servers},
        token_source,
    },
};

/// How often a waiting command polls the number of remaining jobs.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a wait without `--timeout` continues while no node responds.
pub const UNREACHABLE_MAX: Duration = Duration::from_secs(60);
/// Extra time for the response to the last request.
const LAST_RESPONSE_GRACE: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub struct CliContext {
    pub client: Client,
    pub output: Console,
    /// The files that the user specified, for commands that run in another directory.
    pub ca: Option<PathBuf>,
    pub token_file: Option<PathBuf>,
    /// The directory from which the command has the cluster's own CA, if there is one.
    pub credentials: Option<CredentialsDir>,
    pub has_token: bool,
    timeout: Option<Duration>,
    started: Instant,
    local: bool,
    strict: bool,
    is_between_polls: bool,
}

impl CliContext {
    pub fn new(global_args: &GlobalArgs, output: Console) -> Result<Self, CliError> {
        let mut options = Options::new(global_args.server.clone());
        options.user = current_user();
        if let Some(timeout) = global_args.timeout {
            options.patience = options.patience.min(timeout);
        }
        let token = token_source::find(global_args)?;
        let has_token = token.is_some();
        let client =
            Client::with_token_from_file(options, global_args.ca.as_deref(), token, global_args.token_file.as_deref())?;

        let absolute = |path: &Option<PathBuf>| path.as_deref().and_then(|path| std::path::absolute(path).ok());
        let ca = absolute(&global_args.ca);
        let token_file = absolute(&global_args.token_file);

        let credentials = global_args.credentials.as_deref().map(CredentialsDir::new);
        let credentials = credentials.filter(|directory| directory.has_cluster_ca() && directory.has_ca(ca.as_deref()));
        if credentials.is_some() && client.trust_store().is_some() {
            client.trust_members();
        }

        Ok(Self {
            client,
            output,
            ca,
            token_file,
            credentials,
            has_token,
            timeout: global_args.timeout,
            started: Instant::now(),
            local: global_args.local,
            strict: global_args.strict,
            is_between_polls: false,
        })
    }

    /// Warns if other local users can read this command's token.
    pub fn warn_if_token_exposed(self, global_args: &GlobalArgs) -> Self {
        if let Some(exposure) = token_source::exposure_warning(global_args) {
            self.output.note(&exposure);
        }
        self
    }

    /// The deadline of a single call.
    pub fn deadline(&self) -> Instant {
        if self.is_between_polls {
            return self.deadline_between_polls();
        }
        match self.timeout {
            Some(timeout) => self.started + timeout,
            None => Instant::now() + TIMEOUT_DEFAULT,
        }
    }

    /// Returns the deadline of a command that waits for jobs, or `None` if the command waits indefinitely.
    pub fn wait_deadline(&self) -> Option<Instant> {
        self.timeout.map(|timeout| self.started + timeout)
    }

    /// Sleeps for `pause` before the next request. Returns false if the remaining time does not cover both the pause and
    /// a request of the same duration.
    pub async fn pause_before_next(&self, pause: Duration) -> bool {
        let next = Instant::now() + pause;
        match self.wait_deadline() {
            Some(end) if next + pause > end => {
                tokio::time::sleep_until(end).await;
                false
            }
            _ => {
                tokio::time::sleep_until(next).await;
                true
            }
        }
    }

    /// Returns the context for reads between two polls. The last poll returns at the deadline, so they get extra time.
    pub fn between_polls(&self) -> Self {
        Self { is_between_polls: true, ..self.clone() }
    }

    /// Returns the deadline for a read between polls, which tolerates the same outages as the polls.
    pub fn deadline_between_polls(&self) -> Instant {
        self.wait_deadline().map_or_else(|| Instant::now() + UNREACHABLE_MAX, |end| end + LAST_RESPONSE_GRACE)
    }

    /// Returns the node addresses as the user specified them.
    pub fn servers(&self) -> Vec<String> {
        configured_servers(&self.client)
    }

    /// Returns whether the command uses a node's Unix socket, which grants no access to other nodes.
    pub fn uses_admin_socket(&self) -> bool {
        self.servers().iter().any(|server| server.starts_with("unix:"))
    }

    /// Warns if a command that defines a job has `--timeout`, which is easily mistaken for the job's time limit.
    pub fn warn_about_timeout(&self) {
        if self.wait_deadline().is_some() {
            self.output.note("--timeout limits how long this command waits; to limit the job, use --time-limit");
        }
    }

    /// Reports a probable mistake with which a released command succeeds. It is an error only with `--strict`.
    pub fn warn_or_fail(&self, mistake: CliError) -> Result<(), CliError> {
        if self.strict {
            return Err(mistake);
        }
        self.output.note(&mistake.to_string());
        Ok(())
    }

    pub fn is_strict(&self) -> bool {
        self.strict
    }

    /// Whether `--local` was given.
    pub fn is_local(&self) -> bool {
        self.local
    }

    /// Sends a request and decodes the response. Numbers in user-supplied JSON retain their full precision until
    /// [`Console`] prints them.
    pub async fn send_json<T: DeserializeOwned>(&self, call: Call) -> Result<T, CliError> {
        let mut response = self.client.call(call.in_time_zone(Some(units::time_zone().to_owned()))).await?;
        if let Ok(Cow::Owned(escaped)) = std::str::from_utf8(&response.body).map(big_numbers::escape_numbers) {
            response.body = escaped.into();
        }
        Ok(response.json()?)
    }

    /// Applies `--local` to `call`.
    pub fn apply_consistency(&self, call: Call) -> Call {
        if self.local { call.local() } else { call }
    }
}

/// The user's name, from the operating system and not from the environment.
pub fn current_user() -> Option<String> {
    nix::unistd::User::from_uid(nix::unistd::geteuid()).ok().flatten().map(|user| user.name)
}

/// Returns the job whose command runs this CLI.
pub fn running_job() -> Option<u64> {
    std::env::var("RAFTQ_JOB_ID").ok()?.parse().ok()
}
