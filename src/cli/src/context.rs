//! What every command uses: the client, the output, and the deadline of the whole command.

use std::{borrow::Cow, path::PathBuf, time::Duration};

use raftq_api::json::big_numbers;
use raftq_client::{Call, Client, Method, Options, TIMEOUT_DEFAULT, path_with_query};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::time::Instant;

use super::{Common, error::Failure, output::Output, parse::units, requests::token_source};

/// How often a command that waits for jobs asks how many are left.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a wait without `--timeout` goes on if no node answers.
pub const UNREACHABLE_MAX: Duration = Duration::from_secs(60);
/// Added to the last request, so that its answer can still arrive.
const LAST_ANSWER: Duration = Duration::from_millis(500);

pub struct Context {
    pub client: Client,
    pub output: Output,
    /// The files that the user named, for commands that run in another directory.
    pub ca: Option<PathBuf>,
    pub token_file: Option<PathBuf>,
    timeout: Option<Duration>,
    started: Instant,
    local: bool,
}

impl Context {
    pub fn new(common: &Common, output: Output) -> Result<Self, Failure> {
        let mut options = Options::new(common.server.clone());
        options.user = user();
        if let Some(timeout) = common.timeout {
            options.patience = options.patience.min(timeout);
        }
        let token = token_source::find(common)?;
        let client = Client::with_token_of(options, common.ca.as_deref(), token, common.token_file.as_deref())?;
        let absolute = |path: &Option<PathBuf>| path.as_deref().and_then(|path| std::path::absolute(path).ok());
        let (ca, token_file) = (absolute(&common.ca), absolute(&common.token_file));
        Ok(Self {
            client,
            output,
            ca,
            token_file,
            timeout: common.timeout,
            started: Instant::now(),
            local: common.local,
        })
    }

    /// Says if others on this machine can read this command's token.
    pub fn warn_of_open_files(self, common: &Common) -> Self {
        if let Some(exposure) = token_source::exposure(common) {
            self.output.note(&exposure);
        }
        self
    }

    /// The deadline of a single call.
    pub fn deadline(&self) -> Instant {
        match self.timeout {
            Some(timeout) => self.started + timeout,
            None => Instant::now() + TIMEOUT_DEFAULT,
        }
    }

    /// When a command that waits for jobs gives up. `None` if it never does.
    pub fn end_of_wait(&self) -> Option<Instant> {
        self.timeout.map(|timeout| self.started + timeout)
    }

    /// Pauses before another request, if there is time for the pause and for a request that takes as long. Otherwise
    /// returns false.
    pub async fn pause_before_next(&self, rest: Duration) -> bool {
        let next = Instant::now() + rest;
        match self.end_of_wait() {
            Some(end) if next + rest > end => {
                tokio::time::sleep_until(end).await;
                false
            }
            _ => {
                tokio::time::sleep_until(next).await;
                true
            }
        }
    }

    /// Reads something between two polls. The last poll ends when the wait does, so this read gets some more time for its
    /// answer.
    pub async fn read_between<T: DeserializeOwned>(&self, path: &str, query: &[(&str, String)]) -> Result<T, Failure> {
        self.ask(self.call(Call::read(path_with_query(path, query), self.deadline_between()))).await
    }

    /// The deadline of such a read: it is as patient as the polls.
    pub fn deadline_between(&self) -> Instant {
        self.end_of_wait().map_or_else(|| Instant::now() + UNREACHABLE_MAX, |end| end + LAST_ANSWER)
    }

    /// The nodes, as the user named them.
    pub fn servers(&self) -> Vec<String> {
        self.client.servers().split(", ").map(str::to_owned).collect()
    }

    /// Whether this command asks a node through the socket in its data directory. That opens no other node.
    pub fn asks_a_socket(&self) -> bool {
        self.servers().iter().any(|server| server.starts_with("unix:"))
    }

    /// Whether `--local` was given.
    pub fn is_local(&self) -> bool {
        self.local
    }

    pub async fn read<T: DeserializeOwned>(&self, path: &str, query: &[(&str, String)]) -> Result<T, Failure> {
        let call = self.call(Call::read(path_with_query(path, query), self.deadline()));
        self.ask(call).await
    }

    /// Makes a call and returns its answer. Numbers from users' own JSON keep all their digits until [`Output`] prints
    /// them.
    pub async fn ask<T: DeserializeOwned>(&self, call: Call) -> Result<T, Failure> {
        let mut answer = self.client.call(call.in_time_zone(units::time_zone())).await?;
        if let Ok(Cow::Owned(held)) = std::str::from_utf8(&answer.body).map(big_numbers::held) {
            answer.body = held.into();
        }
        Ok(answer.json()?)
    }

    pub async fn write<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, Failure> {
        let body = serde_json::to_string(body).map_err(anyhow::Error::from)?;
        let body = big_numbers::given_back(body).into();
        self.ask(Call::write_bytes(method, path, body, self.deadline())).await
    }

    pub async fn post(&self, path: &str, body: &impl Serialize) -> Result<Value, Failure> {
        self.write(Method::POST, path, body).await
    }

    /// Applies `--local` to `call`.
    pub fn call(&self, call: Call) -> Call {
        if self.local { call.local() } else { call }
    }
}

/// The user's name, from the operating system and not from the environment.
pub fn user() -> Option<String> {
    nix::unistd::User::from_uid(nix::unistd::geteuid()).ok().flatten().map(|user| user.name)
}
