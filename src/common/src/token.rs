//! Generates, parses and verifies API tokens.
//!
//! ```text
//!   raftq_k3f9x2ab_<52 characters: the secret><7: checksum of all before>
//! ```
//!
//! A token contains only `a-z`, `2-7` and `_`, so that a double click selects all of it. The prefix and checksum let
//! secret scanners detect leaked tokens reliably. The ID is public. The cluster stores only a digest of the secret, so
//! a token cannot be recovered from the cluster's data or from a backup.

use ring::digest::{SHA256, digest};

const PREFIX: &str = "raftq_";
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoSecret {
    #[error("invalid token: expected the prefix {PREFIX}")]
    Other,
    #[error("invalid token: expected {CHARS} characters, found {0}")]
    Length(usize),
    #[error("invalid token: the checksum does not match; copy the token again")]
    Checksum,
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
        &self.text[PREFIX.len()..PREFIX.len() + ID_CHARS]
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
