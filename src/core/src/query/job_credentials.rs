//! Decides whether a job's credential is valid, and what it permits (docs/reference/security-model.md, Job credentials).

use std::sync::Arc;

use raftq_types::{
    access::{
        AuthMode, Role, Roles, Token, TokenId, TokenPurpose,
        denial::Denial,
        grant::Grant,
        job_credential::{CredentialKey, JobLease},
    },
    ids::WallMs,
    job::is_command,
};

use super::grants::{GrantUse, narrow};
use crate::{
    migrate::rows::user_tokens,
    rows::{RowReader, keys},
    state::{State, access::AccessState},
};

/// The user of the jobs that nobody has submitted, such as the cluster's failure notifications.
const CLUSTER_USER: &str = "(cluster)";

/// The facts about a credential that do not change during its lease.
#[derive(Clone, Debug)]
pub struct JobIdentity {
    pub lease: JobLease,
    user: Arc<str>,
    source: RightsSource,
    forced_user: Option<Arc<str>>,
    /// The user whose worker holds the lease.
    holder: Option<Box<str>>,
}

#[derive(Clone, Debug)]
enum RightsSource {
    /// The job's grant, and the token that now owns the job, if any.
    Grant(Arc<Grant>, Option<(TokenId, Arc<Token>)>),
    /// The token that submitted the job, before feature level 17.
    Token(Option<TokenId>),
}

/// What a credential permits at one moment.
#[derive(Clone, Debug)]
pub struct JobPermissions {
    pub token: Arc<Token>,
    /// The permissions from which `token` is derived. They determine which inputs the job can read.
    pub submitter: Arc<Token>,
}

impl State {
    /// Returns whether a holder's commands need credentials. `is_kept_out` tells whether they run as a user that
    /// `local_users` can reject.
    pub fn needs_credentials(&self, is_kept_out: bool) -> bool {
        self.rules().commands_have_credentials && (self.access.mode == AuthMode::Require || is_kept_out)
    }

    /// Returns the key that signs the lease's credential. Fails unless a command runs under this lease.
    pub fn credential_key(&self, JobLease { job, lease }: JobLease) -> Result<&CredentialKey, Denial> {
        let job = self.job(job).ok_or(Denial::LeaseEnded)?;
        let current = job.lease().filter(|current| current.id == lease && is_command(&job.current_op().kind));
        current.and_then(|current| current.holder.credential_key.as_ref()).ok_or(Denial::LeaseEnded)
    }

    pub fn job_identity(&self, rows: &dyn RowReader, lease: JobLease) -> Result<JobIdentity, Denial> {
        self.credential_key(lease)?;
        let spec = self.changes.read(rows, keys::Spec(lease.job)).ok_or(Denial::LeaseEnded)?.spec;
        let source = if self.rules().jobs_store_grants {
            let grant = self.stored_grant(&spec, GrantUse::Credential);
            let token = grant.token.as_ref().map(|id| self.current_token(rows, id).ok_or(Denial::SubmitterTokenEnded));
            RightsSource::Grant(grant, token.transpose()?)
        } else {
            RightsSource::Token(spec.token.clone())
        };

        Ok(JobIdentity {
            lease,
            user: spec.submitted_by.as_deref().unwrap_or(CLUSTER_USER).into(),
            source,
            forced_user: spec.forced_user.clone(),
            holder: self.access.holders.get(&lease.job).cloned(),
        })
    }
}

impl JobIdentity {
    /// The grant of the jobs that the command submits.
    pub fn grant_for_children(&self) -> Option<Grant> {
        let RightsSource::Grant(grant, _) = &self.source else { return None };
        Some(Grant { sender: Some(self.lease.job), ..Grant::clone(grant) })
    }

    /// Replaces [`Self::grant_for_children`] before feature level 17.
    pub fn submitting_token(&self) -> Option<&TokenId> {
        let RightsSource::Token(token) = &self.source else { return None };
        token.as_ref()
    }
}

impl AccessState {
    /// Derives a credential's permissions from the current tokens. The caller checks that the lease has not ended.
    pub fn job_permissions(&self, job: &JobIdentity, now: WallMs) -> Result<JobPermissions, Denial> {
        // A worker signs its own credentials, so they must not outlast its access.
        let is_locked_out = |holder: &str| {
            let can_work = |token: &Token| token.revoked_at.is_none() && token.roles.allows(Role::Work);
            !self.tokens.values().any(|token| *token.user == *holder && can_work(token))
        };
        if job.holder.as_deref().is_some_and(is_locked_out) {
            return Err(Denial::LeaseEnded);
        }

        let submitter = self.submitter_of(job, now).ok_or(Denial::SubmitterTokenEnded)?;
        let token = Token {
            name: format!("job {}", job.lease.job).into(),
            run_as: submitter.run_as.clone().or_else(|| job.forced_user.as_deref().map(Box::from)),
            ..narrow_to_job(&submitter, &job.user)
        };
        Ok(JobPermissions { token: Arc::new(token), submitter: Arc::new(submitter) })
    }

    /// Returns the job's effective permissions, or `None` if they lack the role `submit`.
    fn submitter_of(&self, job: &JobIdentity, now: WallMs) -> Option<Token> {
        let submitter = match &job.source {
            RightsSource::Token(id) => user_tokens::credential_source(&self.tokens, &job.user, id.as_ref(), now)?,
            RightsSource::Grant(grant, None) => grant.to_token(&job.user),
            RightsSource::Grant(grant, Some((id, earlier))) => {
                // During a long request, the token can be changed or deleted, and can get a successor.
                let token = self.tokens.get(id).unwrap_or(earlier);
                let token = token.successor.as_ref().and_then(|next| self.tokens.get(next)).unwrap_or(token);
                Token { run_as: token.run_as.clone(), ..narrow(grant, Some(token)).to_token(&job.user) }
            }
        };
        submitter.roles.allows(Role::Submit).then_some(submitter)
    }
}

/// A command can only submit jobs and act on its user's jobs, whatever else its submitter can do.
pub(crate) fn narrow_to_job(submitter: &Token, user: &str) -> Token {
    Token {
        user: user.into(),
        roles: Roles::from_roles([Role::Submit]),
        speaks_for_others: false,
        expires_at: None,
        purpose: TokenPurpose::General,
        ..submitter.clone()
    }
}
