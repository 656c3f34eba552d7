//! Configures a client from explicit options and the environment variables of the `raftq` command.

use std::{env, ffi::OsString, path::PathBuf, time::Duration};

use raftq_api::ErrorBody;
use raftq_common::{small_file, token::Secret};
use raftq_types::error_code::ErrorCode;

use crate::{Client, ClientError, Options, TIMEOUT_DEFAULT};

const SERVERS_DEFAULT: &str = "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403";
/// Practically unlimited, but small enough that adding the timeout to an instant cannot overflow.
const TIMEOUT_MAX: Duration = Duration::from_hours(365 * 24);

/// Builds a [`Client`]. An option that you don't set comes from the environment.
#[derive(Clone, Default)]
#[must_use]
pub struct ClientBuilder {
    servers: Option<Vec<String>>,
    ca: Option<PathBuf>,
    token: Option<TokenSource>,
    timeout: Option<Duration>,
}

#[derive(Clone)]
enum TokenSource {
    Text(String),
    File(PathBuf),
}

impl Client {
    /// Creates a client from `RAFTQ_SERVER`, `RAFTQ_CA`, `RAFTQ_TOKEN_FILE` and `RAFTQ_TOKEN`, without connecting.
    pub fn from_env() -> Result<Self, ClientError> {
        Self::builder().build()
    }

    /// Like [`Client::from_env`], with options that override the variables.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }
}

impl ClientBuilder {
    /// Sets the nodes, each as `host:port`, `http://host:port` or `https://host:port`.
    pub fn servers(self, servers: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { servers: Some(servers.into_iter().map(Into::into).collect()), ..self }
    }

    /// Trusts only the CAs in this PEM file, and enables TLS unless a server has `http://`.
    pub fn ca_file(self, path: impl Into<PathBuf>) -> Self {
        Self { ca: Some(path.into()), ..self }
    }

    /// Authenticates with this token.
    pub fn token(self, token: impl Into<String>) -> Self {
        Self { token: Some(TokenSource::Text(token.into())), ..self }
    }

    /// Authenticates with the token in this file. You can replace the file while the client runs.
    pub fn token_file(self, path: impl Into<PathBuf>) -> Self {
        Self { token: Some(TokenSource::File(path.into())), ..self }
    }

    /// Limits each call, including its retries. The default is 10 seconds.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Creates the client without connecting.
    ///
    /// # Errors
    /// [`ClientError::Usage`] for an invalid address or an unreadable file, and the code `unauthorized` for a malformed
    /// token.
    pub fn build(self) -> Result<Client, ClientError> {
        let servers =
            self.servers.unwrap_or_else(|| vec![text_variable("RAFTQ_SERVER").unwrap_or(SERVERS_DEFAULT.into())]);
        let ca = self.ca.or_else(|| variable("RAFTQ_CA").map(PathBuf::from));
        let source = self.token.or_else(|| TokenSource::from_env(&servers));
        let token = source.as_ref().map(TokenSource::read).transpose()?;
        let file = match &source {
            Some(TokenSource::File(path)) => Some(path.as_path()),
            Some(TokenSource::Text(_)) | None => None,
        };
        let timeout = self.timeout.unwrap_or(TIMEOUT_DEFAULT).min(TIMEOUT_MAX);
        // An application often starts together with its cluster, so the first call must not fail early.
        let options = Options { timeout, patience: Duration::MAX, ..Options::new(servers) };
        Client::with_token_from_file(options, ca.as_deref(), token, file)
    }
}

impl TokenSource {
    fn from_env(servers: &[String]) -> Option<Self> {
        let file = |name: &str| variable(name).map(|path| Self::File(path.into()));
        let explicit = file("RAFTQ_TOKEN_FILE").or_else(|| text_variable("RAFTQ_TOKEN").map(Self::Text));
        explicit.or_else(|| raftq_common::token::job_credential_file(servers).map(Self::File))
    }

    fn read(&self) -> Result<Secret, ClientError> {
        let text = match self {
            Self::Text(text) => text.clone(),
            Self::File(path) => small_file::read_to_string(path).map_err(|error| {
                ClientError::Usage(format!("cannot read the token file {}: {error}", path.display()))
            })?,
        };
        // A node would respond with the same error.
        Secret::parse(&text).map_err(|error| {
            let body = ErrorBody::new(ErrorCode::Unauthorized.as_str(), format!("cannot use the token: {error}"));
            ClientError::Refused(body.with("reason", "malformed"))
        })
    }
}

fn variable(name: &str) -> Option<OsString> {
    env::var_os(name).filter(|value| !value.is_empty())
}

fn text_variable(name: &str) -> Option<String> {
    variable(name).map(|value| value.to_string_lossy().into_owned())
}
