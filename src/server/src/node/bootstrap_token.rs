//! Reads the first token of a new cluster from a file that `raftq token draw` wrote.

use std::path::Path;

use raftq_api::{TokenRequest, WallMs};
use raftq_common::{clock::Clock, token::Secret};
use raftq_types::command::TokenChange;

use crate::leader::BootstrapToken;

const VARIABLE: &str = "RAFTQ_BOOTSTRAP_TOKEN_FILE";
const NAME: &str = "bootstrap";
/// The same as the default lifetime of other tokens.
const LIFETIME_MS: u64 = 365 * 86_400_000;

/// The file is read only when a cluster is bootstrapped, so it can be deleted afterward.
pub fn bootstrap_token() -> Option<BootstrapToken> {
    let path = std::env::var_os(VARIABLE).filter(|path| !path.is_empty())?;
    Some(Box::new(move || read(Path::new(&path))))
}

/// Checks that the token file is valid. Otherwise, a new node would bootstrap a cluster without any token.
pub fn check() -> Result<(), String> {
    bootstrap_token().map_or(Ok(()), |read| read().map(drop))
}

fn read(path: &Path) -> Result<TokenChange, String> {
    let fault = |error: &dyn std::fmt::Display| format!("cannot read {VARIABLE} file {}: {error}", path.display());
    let text = raftq_common::small_file::read_to_string(path).map_err(|error| fault(&error))?;
    let secret = Secret::parse(&text).map_err(|error| fault(&error))?;

    let request = TokenRequest {
        id: secret.id().into(),
        name: NAME.into(),
        user: None,
        roles: vec!["admin".into()],
        queues: Vec::new(),
        speaks_for_others: false,
        run_as: None,
        sha256: secret.hexadecimal_digest().into(),
        expires_at: Some(WallMs(Clock::system().wall_ms() + LIFETIME_MS)),
    };
    request.try_into().map_err(|refusal: raftq_types::refusal::Refusal| fault(&refusal))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_yields_token_or_error_with_path() {
        let directory = tempfile::TempDir::new().unwrap();
        let path = directory.path().join("token");
        let secret = Secret::draw();

        for (text, is_token) in [(secret.reveal(), true), ("raftq_abc", false)] {
            std::fs::write(&path, text).unwrap();
            let read = read(&path);
            assert_eq!(read.is_ok(), is_token, "{read:?}");
            let detail = read.err().unwrap_or_else(|| path.display().to_string());
            assert!(detail.contains(&path.display().to_string()), "{detail}");
        }

        assert!(read(&directory.path().join("none")).is_err());
    }
}
