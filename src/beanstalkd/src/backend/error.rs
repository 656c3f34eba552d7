//! Cluster request failures, reduced to the cases that matter to beanstalkd clients.

use raftq_api::ErrorBody;
use raftq_client::ClientError;
use raftq_types::error_code::ErrorCode;

#[derive(Clone, Debug)]
pub enum BackendError {
    Rejected(ErrorBody),
    /// No response arrived, so the outcome is unknown.
    NoResponse,
}

pub type BackendResult<T> = Result<T, BackendError>;

impl BackendError {
    /// Returns the error code if the request was rejected with a code that this version knows.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            BackendError::Rejected(error) => ErrorCode::parse(&error.code),
            BackendError::NoResponse => None,
        }
    }
}

impl From<ClientError> for BackendError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Refused(error) => BackendError::Rejected(error),
            ClientError::Usage(_) => {
                tracing::error!(%error, "the request was not sent to the cluster");
                BackendError::Rejected(ErrorBody::new(ErrorCode::Internal.as_str(), error.to_string()))
            }
            error => {
                tracing::warn!(%error, "no response from the cluster");
                BackendError::NoResponse
            }
        }
    }
}
