//! Responses and error responses to commands.

use bytes::Bytes;
use raftq_api::JobId;

use crate::backend::error::Trouble;

/// The reason that a command has no normal response.
#[derive(Debug)]
pub enum Refusal {
    Word(&'static str),
    /// The outcome is unknown and any response could be wrong, so the connection is closed.
    Hangup,
}

pub type Reply = Result<Bytes, Refusal>;

pub const NOT_FOUND: Refusal = Refusal::Word("NOT_FOUND");
const OUT_OF_MEMORY: Refusal = Refusal::Word("OUT_OF_MEMORY");
const INTERNAL_ERROR: Refusal = Refusal::Word("INTERNAL_ERROR");

impl From<Trouble> for Refusal {
    fn from(trouble: Trouble) -> Self {
        match trouble.code() {
            None => Refusal::Hangup,
            Some("queue_full" | "no_space" | "busy") => OUT_OF_MEMORY,
            Some("drained") => Refusal::Word("DRAINING"),
            Some("too_large") => Refusal::Word("JOB_TOO_BIG"),
            Some(code) => {
                tracing::warn!(code, ?trouble, "the cluster refused a command");
                INTERNAL_ERROR
            }
        }
    }
}

pub fn line(text: String) -> Bytes {
    (text + "\r\n").into()
}

pub fn with_body(word: &str, id: JobId, body: &[u8]) -> Bytes {
    let mut answer = format!("{word} {id} {}\r\n", body.len()).into_bytes();
    answer.extend_from_slice(body);
    answer.extend_from_slice(b"\r\n");
    answer.into()
}
