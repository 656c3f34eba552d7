//! Responses and error responses to commands.

use bytes::Bytes;
use raftq_api::JobId;
use raftq_types::error_code::ErrorCode;

use crate::backend::error::BackendError;

/// The reason that a command has no normal response.
#[derive(Debug)]
pub enum ErrorResponse {
    Status(&'static str),
    /// The outcome is unknown and any response could be wrong, so the connection is closed.
    Disconnect,
}

pub type CommandResult = Result<Bytes, ErrorResponse>;

pub const NOT_FOUND: ErrorResponse = ErrorResponse::Status("NOT_FOUND");
const OUT_OF_MEMORY: ErrorResponse = ErrorResponse::Status("OUT_OF_MEMORY");
const INTERNAL_ERROR: ErrorResponse = ErrorResponse::Status("INTERNAL_ERROR");

impl From<BackendError> for ErrorResponse {
    fn from(error: BackendError) -> Self {
        let BackendError::Rejected(rejection) = &error else { return ErrorResponse::Disconnect };
        match error.code() {
            Some(ErrorCode::QueueFull | ErrorCode::NoSpace | ErrorCode::Busy) => OUT_OF_MEMORY,
            Some(ErrorCode::Drained) => ErrorResponse::Status("DRAINING"),
            Some(ErrorCode::TooLarge) => ErrorResponse::Status("JOB_TOO_BIG"),
            _ => {
                tracing::warn!(code = &*rejection.code, ?error, "the cluster rejected a command");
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
