//! Cluster request failures, reduced to the cases that matter to beanstalkd clients.

use raftq_api::ErrorBody;
use raftq_client::ClientError;

#[derive(Clone, Debug)]
pub enum Trouble {
    Refused(ErrorBody),
    /// No response arrived, so the outcome is unknown.
    Silence,
}

pub type Outcome<T> = Result<T, Trouble>;

impl Trouble {
    /// Returns the error code if the request was rejected.
    pub fn code(&self) -> Option<&str> {
        match self {
            Trouble::Refused(error) => Some(&error.code),
            Trouble::Silence => None,
        }
    }
}

impl From<ClientError> for Trouble {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Refused(error) => Trouble::Refused(error),
            ClientError::Usage(_) => {
                tracing::error!(%error, "the cluster was not asked");
                Trouble::Refused(ErrorBody::new("internal", error.to_string()))
            }
            error => {
                tracing::warn!(%error, "no answer from the cluster");
                Trouble::Silence
            }
        }
    }
}
