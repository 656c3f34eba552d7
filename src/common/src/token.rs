//! Generates, parses and verifies API tokens.
//!
//! ```text
//!   raftq_k3f9x2ab_<52 characters: the secret><7: checksum of all before>
//! ```
//!
//! A token contains only `a-z`, `2-7` and `_`, so that a double click selects all of it. The prefix and checksum let
//! secret scanners detect leaked tokens reliably. The ID is public. The cluster stores only a digest of the secret, so
//! a token cannot be recovered from the cluster's data or from a backup.
//!
//! A job's credential has a signature in place of the secret and the checksum:
//!
//! ```text
//!   raftq_job-<job>-<lease>_<86 characters: an Ed25519 signature of the ID>
//! ```

use std::{env, path::PathBuf};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::{
    digest::{SHA256, digest},
    signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey},
};

const PREFIX: &str = "raftq_";
const JOB_PREFIX: &str = "raftq_job-";
pub const SIGNATURE_CHARS: usize = 86;
const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
const ID_CHARS: usize = 8;
/// 260 random bits.
const SECRET_CHARS: usize = 52;
/// 32 bits.
const CHECKSUM_CHARS: usize = 7;
const CHARS: usize = PREFIX.len() + ID_CHARS + 1 + SECRET_CHARS + CHECKSUM_CHARS;

/// A complete token. The `Debug` output shows only the ID.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret {
    text: Box<str>,
}

/// Signs the credentials of one worker's commands. It exists only in that process's memory.
pub struct SigningKey(Ed25519KeyPair);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoSecret {
    #[error("invalid token: expected the prefix {PREFIX}")]
    Other,
    #[error("invalid token: expected {CHARS} characters, found {0}")]
    Length(usize),
    #[error("invalid token: the checksum does not match; copy the token again")]
    Checksum,
    #[error("invalid token: the job's credential is damaged")]
    JobCredential,
}

impl Secret {
    /// Generates a random token.
    pub fn draw() -> Self {
        let mut text = String::with_capacity(CHARS);
        text.push_str(PREFIX);
        append_random_chars(&mut text, ID_CHARS);
        text.push('_');
        append_random_chars(&mut text, SECRET_CHARS);
        let checksum = checksum(&text);
        text.push_str(&checksum);
        Self { text: text.into() }
    }

    pub fn parse(text: &str) -> Result<Self, NoSecret> {
        let text = text.trim();
        if !text.starts_with(PREFIX) {
            return Err(NoSecret::Other);
        }
        if let Some((_, signature)) = text.strip_prefix(JOB_PREFIX).and_then(|rest| rest.split_once('_')) {
            let is_whole = signature.len() == SIGNATURE_CHARS && text.bytes().all(|byte| byte.is_ascii_graphic());
            return if is_whole { Ok(Self { text: text.into() }) } else { Err(NoSecret::JobCredential) };
        }
        if text.len() != CHARS || !text.is_ascii() {
            return Err(NoSecret::Length(text.chars().count()));
        }
        let (body, given) = text.split_at(CHARS - CHECKSUM_CHARS);
        if checksum(body) != given {
            return Err(NoSecret::Checksum);
        }
        Ok(Self { text: text.into() })
    }

    /// Returns the token's public ID.
    pub fn id(&self) -> &str {
        match self.text[PREFIX.len()..].split_once('_') {
            Some((id, _)) if self.text.starts_with(JOB_PREFIX) => id,
            _ => &self.text[PREFIX.len()..PREFIX.len() + ID_CHARS],
        }
    }

    /// Returns whether this is a job's credential that the owner of `public_key` has issued.
    pub fn is_signed_by(&self, public_key: &[u8; 32]) -> bool {
        let signature = URL_SAFE_NO_PAD.decode(&self.text[PREFIX.len() + self.id().len() + 1..]).unwrap_or_default();
        UnparsedPublicKey::new(&ED25519, public_key).verify(self.id().as_bytes(), &signature).is_ok()
    }

    /// Returns the SHA-256 digest of the secret, which the cluster stores.
    pub fn digest(&self) -> [u8; 32] {
        let start = PREFIX.len() + ID_CHARS + 1;
        let secret = &self.text[start..start + SECRET_CHARS];
        digest(&SHA256, secret.as_bytes()).as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    /// Returns [`Self::digest`] in hexadecimal.
    pub fn hexadecimal_digest(&self) -> String {
        self.digest().iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Compares the secret's digest with `expected` in constant time.
    pub fn has(&self, expected: &[u8; 32]) -> bool {
        let differing = self.digest().iter().zip(expected).fold(0, |bits, (own, other)| bits | (own ^ other));
        std::hint::black_box(differing) == 0
    }

    /// Returns the complete token, for its owner and for the `authorization` header. Never log this value.
    pub fn reveal(&self) -> &str {
        &self.text
    }
}

impl SigningKey {
    pub fn draw() -> Self {
        Self(Ed25519KeyPair::from_seed_unchecked(&rand::random::<[u8; 32]>()).expect("any 32 bytes are a seed"))
    }

    pub fn public_key(&self) -> [u8; 32] {
        self.0.public_key().as_ref().try_into().expect("an Ed25519 public key has 32 bytes")
    }

    /// Issues the credential with this ID, which names a job's lease.
    pub fn sign(&self, id: &str) -> Secret {
        Secret { text: (credential_prefix(id) + &URL_SAFE_NO_PAD.encode(self.0.sign(id.as_bytes()))).into() }
    }
}

/// Returns the part of a job's credential that precedes the signature.
pub fn credential_prefix(id: &str) -> String {
    format!("{PREFIX}{id}_")
}

/// Returns the file with the running job's credential, if all of these comma-separated lists of servers name only the
/// job's own cluster.
pub fn job_credential_file(servers: &[String]) -> Option<PathBuf> {
    let file = env::var_os("RAFTQ_JOB_TOKEN_FILE").filter(|file| !file.is_empty())?;
    // Workers of 0.16.0 set only the second variable.
    let own = env::var("RAFTQ_JOB_SERVER").or_else(|_| env::var("RAFTQ_SERVER")).ok()?;
    let is_own = |server: &str| server.is_empty() || own.split(',').any(|own| own.trim() == server);
    servers.iter().flat_map(|list| list.split(',')).map(str::trim).all(is_own).then(|| file.into())
}

pub fn format_public_key(key: &[u8; 32]) -> String {
    URL_SAFE_NO_PAD.encode(key)
}

pub fn parse_public_key(text: &[u8]) -> Option<[u8; 32]> {
    URL_SAFE_NO_PAD.decode(text).ok()?.try_into().ok()
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Secret({}...)", self.id())
    }
}

fn append_random_chars(text: &mut String, chars: usize) {
    text.extend((0..chars).map(|_| char::from(ALPHABET[rand::random_range(0..ALPHABET.len())])));
}

fn checksum(body: &str) -> String {
    let sum = u64::from(crc32c::crc32c(body.as_bytes()));
    (0..CHECKSUM_CHARS).map(|at| char::from(ALPHABET[(sum >> (5 * at)) as usize % ALPHABET.len()])).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn token_round_trips_and_typo_is_detected() {
        let secret = Secret::draw();

        assert_eq!(secret.reveal().len(), CHARS);
        assert_eq!(Secret::parse(&format!(" {}\n", secret.reveal())), Ok(secret.clone()));
        assert!(secret.has(&secret.digest()));
        assert!(!secret.has(&Secret::draw().digest()));
        assert_eq!(format!("{secret:?}"), format!("Secret({}...)", secret.id()));

        for at in PREFIX.len()..CHARS {
            let mut mistyped = secret.reveal().to_owned().into_bytes();
            mistyped[at] = if mistyped[at] == b'q' { b'r' } else { b'q' };
            let mistyped = String::from_utf8(mistyped).unwrap();
            assert_eq!(Secret::parse(&mistyped), Err(NoSecret::Checksum), "{at}");
        }
    }

    #[test]
    fn job_credential_is_valid_only_for_its_key_and_id() {
        let key = SigningKey::draw();
        let credential = key.sign("job-7-12");
        let for_other_lease = Secret::parse(&credential.reveal().replace("job-7-12", "job-7-13")).unwrap();

        assert_eq!(Secret::parse(credential.reveal()), Ok(credential.clone()));
        assert_eq!(format!("{credential:?}"), "Secret(job-7-12...)");
        assert!(credential.is_signed_by(&key.public_key()));
        assert!(!credential.is_signed_by(&SigningKey::draw().public_key()));
        assert!(!for_other_lease.is_signed_by(&key.public_key()));
        assert_eq!(Secret::parse(&credential.reveal()[..74]), Err(NoSecret::JobCredential));
    }

    #[test]
    fn non_token_text_is_identified() {
        let whole = Secret::draw();
        assert_eq!(Secret::parse("ghp_123"), Err(NoSecret::Other));
        assert_eq!(Secret::parse(&whole.reveal()[..60]), Err(NoSecret::Length(60)));
        assert_eq!(Secret::parse(&format!("{}ä", &whole.reveal()[..72])), Err(NoSecret::Length(73)));
    }

    proptest! {
        #[test]
        fn arbitrary_text_parses_or_is_rejected(text in "(raftq_)?([a-z2-7_]{66,70}|\\PC{0,90})") {
            if let Ok(secret) = Secret::parse(&text) {
                prop_assert_eq!(secret.reveal(), text.trim());
                prop_assert_eq!(secret.id().len(), ID_CHARS);
                prop_assert_eq!(secret.reveal().len(), CHARS);
            }
        }

        /// CRC-32 detects any change confined to four consecutive characters.
        #[test]
        fn changed_token_is_rejected(at in PREFIX.len()..CHARS - 4, other in "[a-z2-7_]{4}") {
            let secret = Secret::draw();
            let mut text = secret.reveal().to_owned();
            text.replace_range(at..at + 4, &other);
            prop_assert_eq!(Secret::parse(&text).is_ok(), text == secret.reveal());
        }
    }
}
