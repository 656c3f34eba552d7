//! The database's URL.

use sqlx::{ConnectOptions, postgres::PgConnectOptions};
use url::Url;

use crate::RelayError;

/// The parameters of libpq that sqlx implements. It ignores all others, so a misspelled `sslmode` would turn off TLS.
const PARAMETERS: [&str; 12] = [
    "host",
    "hostaddr",
    "port",
    "dbname",
    "user",
    "password",
    "application_name",
    "options",
    "sslmode",
    "sslrootcert",
    "sslcert",
    "sslkey",
];

pub fn parse(text: &str) -> Result<PgConnectOptions, RelayError> {
    let url = Url::parse(text).map_err(|error| {
        RelayError::Url(format!("{error}; expected postgres://USER@HOST:PORT/DATABASE, with only one host"))
    })?;
    if let Some((name, _)) = url.query_pairs().find(|(name, _)| !PARAMETERS.contains(&&**name)) {
        let known = PARAMETERS.join(", ");
        return Err(RelayError::Url(format!("the parameter {name:?} is not supported; use only {known}")));
    }
    Ok(PgConnectOptions::from_url(&url)?)
}
