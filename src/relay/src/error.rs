//! The failures of a relay, and which of them no retry can overcome.

use std::io;

use raftq_client::ClientError;
use raftq_types::error_code::ErrorCode;

/// The classes of SQLSTATE for a wrong login, a missing database or schema, and a missing table or privilege.
const SETUP_ERROR_CLASSES: [&str; 4] = ["28", "3D", "3F", "42"];
const INSUFFICIENT_PRIVILEGE: &str = "42501";

#[derive(Debug, thiserror::Error)]
pub enum RelayError {
    #[error("the database URL is invalid: {0}")]
    Url(String),
    #[error("cannot use the database: {}", describe(.0))]
    Database(sqlx::Error),
    #[error(
        "the outbox is in the schema {0}, which is not in the relay's search_path; add that schema to the search_path, \
         or create another outbox with the SQL from `raftq relay --print-schema`"
    )]
    OtherSchema(String),
    #[error("cannot reach the database")]
    DatabaseUnreachable,
    #[error("cannot submit to the cluster: {0}")]
    Cluster(#[from] ClientError),
}

fn describe(error: &sqlx::Error) -> String {
    match error.as_database_error() {
        Some(error) if error.code().as_deref() == Some(INSUFFICIENT_PRIVILEGE) => format!(
            "{}; apply the SQL from `raftq relay --print-schema`, and grant the relay's role SELECT, UPDATE and DELETE \
             on raftq_outbox, and SELECT and INSERT on raftq_outbox_identity",
            error.message()
        ),
        // The error's own text ends with a line number in PostgreSQL's source code.
        Some(error) => error.message().to_owned(),
        None => error.to_string(),
    }
}

impl From<sqlx::Error> for RelayError {
    fn from(error: sqlx::Error) -> Self {
        // The pool retries a refused connection until its timeout.
        if matches!(error, sqlx::Error::PoolTimedOut) { Self::DatabaseUnreachable } else { Self::Database(error) }
    }
}

impl RelayError {
    pub(crate) fn is_permanent(&self) -> bool {
        match self {
            Self::Database(sqlx::Error::Database(error)) => {
                error.code().is_some_and(|code| SETUP_ERROR_CLASSES.iter().any(|class| code.starts_with(class)))
            }
            // rustls reports an untrusted certificate as invalid data.
            Self::Database(sqlx::Error::Io(error)) => error.kind() == io::ErrorKind::InvalidData,
            Self::Database(error) => matches!(error, sqlx::Error::Configuration(_) | sqlx::Error::Tls(_)),
            Self::Url(_) | Self::OtherSchema(_) => true,
            Self::DatabaseUnreachable => false,
            Self::Cluster(ClientError::Refused(error)) => matches!(
                ErrorCode::parse(&error.code),
                Some(
                    ErrorCode::Unauthorized
                        | ErrorCode::Forbidden
                        | ErrorCode::TlsRequired
                        | ErrorCode::NotFound
                        | ErrorCode::Conflict
                        | ErrorCode::Invalid
                )
            ),
            Self::Cluster(error) => matches!(error, ClientError::Usage(_)),
        }
    }
}
