//! Admits the requests of running commands, and lets workers issue credentials to their commands.
//!
//! A job's credential is enforced in every authentication mode, because it also admits a local user that the node would
//! otherwise reject.

use std::sync::Arc;

use raftq_common::{
    net::local_users::LocalUsers,
    token::{Secret, parse_public_key},
};
use raftq_core::{
    AccessState, State,
    query::job_credentials::{JobIdentity, JobPermissions},
};
use raftq_raft::Consistency;
use raftq_types::{
    access::{
        Token,
        denial::Denial,
        job_credential::{CredentialKey, JobLease},
    },
    error_code::ErrorCode,
    refusal::Refusal,
};
use tokio::time::Instant;

use super::{Authenticator, Permission, Principal, VerifiedToken, authenticator::check_permission};
use crate::http::{
    HttpState,
    error::ApiError,
    request::{
        ApiRequest,
        headers::{CREDENTIAL_KEY, SWITCHES_USER},
    },
};

/// The job whose command has sent a request.
#[derive(Clone, Debug)]
pub struct VerifiedJob {
    pub identity: JobIdentity,
    /// See [`JobPermissions::submitter`].
    pub submitter: Arc<Token>,
}

impl HttpState {
    pub(in crate::http) async fn admit_job(
        &self,
        (lease, secret): (JobLease, &Secret),
        permission: Permission,
        deadline: Instant,
    ) -> Result<Principal, ApiError> {
        if permission == Permission::Public {
            return Ok(Principal::Anonymous);
        }

        // A command often calls before this node has applied its lease.
        let view = self.unguarded_view(Consistency::Linearizable, 0, deadline).await?;
        let key = view.with_state(|reading| reading.state().credential_key(lease).cloned()).map_err(denied)?;
        if !secret.is_signed_by(&key) {
            // Like an ended lease, so that nobody can probe which jobs are running.
            return Err(denied(Denial::LeaseEnded));
        }

        let now = self.authenticator.now();
        let resolved = view.with_state(|reading| -> Result<_, Denial> {
            let identity = reading.state().job_identity(&**reading.rows(), lease)?;
            Ok((reading.state().access().job_permissions(&identity, now)?, identity))
        });
        let (JobPermissions { token, submitter }, identity) = resolved.map_err(denied)?;
        check_permission(&token, permission).map_err(|denial| {
            let message = format!(
                "{}, because it is the credential of job {}; give the command a token of its own in RAFTQ_TOKEN_FILE",
                Refusal::Denied(denial.clone()),
                lease.job
            );
            ApiError::Http(raftq_api::ErrorBody { message, ..Refusal::Denied(denial).into() })
        })?;

        Ok(Principal::Token(Arc::new(VerifiedToken {
            id: secret.id().into(),
            token,
            speaks_for: None,
            ends_soon_at: None,
            is_required: true,
            job: Some(VerifiedJob { identity, submitter }),
        })))
    }
}

impl ApiRequest {
    /// Returns the worker's key for the leases of this request's claim, if its commands need credentials.
    pub fn credential_key(&self) -> Result<Option<CredentialKey>, ApiError> {
        let Some(value) = self.headers.get(CREDENTIAL_KEY) else { return Ok(None) };
        let key = parse_public_key(value.as_bytes())
            .ok_or_else(|| ApiError::invalid(CREDENTIAL_KEY, "expected 32 bytes in base64url without padding"))?;

        let is_kept_out = self.headers.get(SWITCHES_USER).is_some_and(|value| value == "true")
            && self.http.local_users.as_ref().is_some_and(|users| *users != LocalUsers::Everyone);
        let is_needed = self.http.node.with_state(|reading| reading.state().needs_credentials(is_kept_out));
        Ok(is_needed.then(|| Arc::new(key)))
    }
}

impl Authenticator {
    /// Checks that the job's lease continues, and that its credential has the permissions with which it was admitted.
    pub(super) fn recheck_job(&self, state: &State, known: &VerifiedToken, job: &VerifiedJob) -> Result<(), ApiError> {
        state.credential_key(job.identity.lease).map_err(denied)?;
        if self.is_job_unchanged(state.access(), known, job).map_err(denied)? {
            Ok(())
        } else {
            Err(ApiError::new(ErrorCode::Busy, "the token's permissions changed during the request; retry"))
        }
    }

    pub(super) fn is_job_unchanged(
        &self,
        access: &AccessState,
        known: &VerifiedToken,
        job: &VerifiedJob,
    ) -> Result<bool, Denial> {
        let current = access.job_permissions(&job.identity, self.now())?;
        Ok(current.token.queues == known.token.queues && current.submitter.roles == job.submitter.roles)
    }
}

fn denied(denial: Denial) -> ApiError {
    ApiError::Rejected(Refusal::Denied(denial))
}
