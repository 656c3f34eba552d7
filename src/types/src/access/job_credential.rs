//! The identity of a running command (docs/reference/security-model.md, Job credentials).
//!
//! A job's credential is a token that the cluster does not store. Its ID names a lease, and its secret is a signature of
//! that ID by the lease's holder, whose claim has put the public key in the lease.

use std::{fmt, sync::Arc};

use crate::ids::{JobId, LeaseId};

/// The IDs of stored tokens contain no hyphen.
const ID_PREFIX: &str = "job-";

/// The Ed25519 public key with which a holder's credentials are verified.
pub type CredentialKey = Arc<[u8; 32]>;

/// The lease for which a credential is valid. It is displayed as the credential's token ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobLease {
    pub job: JobId,
    pub lease: LeaseId,
}

impl JobLease {
    /// Returns `None` for the ID of a stored token.
    pub fn from_token_id(id: &str) -> Option<Self> {
        let (job, lease) = id.strip_prefix(ID_PREFIX)?.split_once('-')?;
        Some(Self { job: JobId(job.parse().ok()?), lease: LeaseId(lease.parse().ok()?) })
    }
}

impl fmt::Display for JobLease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{ID_PREFIX}{}-{}", self.job.0, self.lease.0)
    }
}
