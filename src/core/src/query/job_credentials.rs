//! Decides whether a job's credential is valid, and what it permits (docs/reference/security-model.md, Job credentials).

use std::sync::Arc;

use raftq_types::{
    access::{
        AuthMode, Role, Roles, Token, TokenId, TokenPurpose, TokenValidity,
        denial::Denial,
        job_credential::{CredentialKey, JobLease},
    },
    ids::WallMs,
    job::{Spec, is_command},
};

use crate::{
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
    /// The token that submitted the job.
    token: Option<TokenId>,
    forced_user: Option<Arc<str>>,
    /// The user whose worker holds the lease.
    holder: Option<Box<str>>,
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
        Ok(JobIdentity {
            lease,
            user: spec.submitted_by.as_deref().unwrap_or(CLUSTER_USER).into(),
            token: spec.token.clone(),
            forced_user: spec.forced_user.clone(),
            holder: self.access.holders.get(&lease.job).cloned(),
        })
    }
}

impl JobIdentity {
    /// The token that submitted the job, and therefore also the jobs that its command submits.
    pub fn submitting_token(&self) -> Option<&TokenId> {
        self.token.as_ref()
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

        let submitter = self.submitter_of(&job.user, job.token.as_ref(), now).ok_or(Denial::SubmitterTokenEnded)?;
        let token = Token {
            name: format!("job {}", job.lease.job).into(),
            run_as: submitter.run_as.clone().or_else(|| job.forced_user.as_deref().map(Box::from)),
            ..narrow_to_job(&submitter, &job.user)
        };
        Ok(JobPermissions { token: Arc::new(token), submitter })
    }

    /// Returns what the job's credential would permit, for the jobs that come with its finish. Returns `None` for a job
    /// that nobody has submitted.
    pub(crate) fn child_permissions(&self, parent: &Spec, now: WallMs) -> Option<Token> {
        let user: Arc<str> = parent.submitted_by.as_deref()?.into();
        Some(match self.submitter_of(&user, parent.token.as_ref(), now) {
            Some(submitter) => narrow_to_job(&submitter, &user),
            // No queue has this name.
            None => Token { queues: vec!["".into()], ..narrow_to_job(&self.permissions_of_user(&user, now), &user) },
        })
    }

    /// Returns the permissions of a job's submitter, unless that submitter can no longer submit.
    fn submitter_of(&self, user: &Arc<str>, id: Option<&TokenId>, now: WallMs) -> Option<Arc<Token>> {
        self.usable_token(user, id, now).filter(|token| token.roles.allows(Role::Submit))
    }

    fn usable_token(&self, user: &Arc<str>, id: Option<&TokenId>, now: WallMs) -> Option<Arc<Token>> {
        let Some(id) = id else { return Some(self.permissions_of_user(user, now)) };
        let token = self.tokens.get(id)?;
        if !self.can_act_as(id, Some(&**user)) {
            // An operator has redefined a colleague's schedule.
            return Some(self.permissions_of_user(user, now));
        }

        let is_usable = match token.state_at(now) {
            TokenValidity::Valid => true,
            TokenValidity::Revoked => false,
            // Otherwise, every renewal would break the user's schedules.
            TokenValidity::Expired => {
                self.tokens.values().any(|other| other.state_at(now) == TokenValidity::Valid && renews(other, token))
            }
        };
        is_usable.then(|| Arc::clone(token))
    }

    /// Returns the permissions of a job that was submitted without a token.
    fn permissions_of_user(&self, user: &Arc<str>, now: WallMs) -> Arc<Token> {
        let combined = self.combine_tokens(user, |token| token.state_at(now) == TokenValidity::Valid);
        Arc::new(match combined {
            Some((_, token)) => Token { run_as: None, revoked_at: None, ..token },
            None => Token {
                name: Box::default(),
                user: Arc::clone(user),
                roles: Roles::from_roles([Role::Operate]),
                queues: Vec::new(),
                speaks_for_others: false,
                run_as: None,
                digest: [0; 32],
                expires_at: None,
                revoked_at: None,
                created_at: now,
                created_by: Arc::clone(user),
                tenant: None,
                purpose: TokenPurpose::General,
            },
        })
    }
}

/// A job can only submit and manage its user's jobs, whatever else its submitter can do.
fn narrow_to_job(submitter: &Token, user: &Arc<str>) -> Token {
    Token {
        user: Arc::clone(user),
        roles: Roles::from_roles([Role::Submit]),
        speaks_for_others: false,
        expires_at: None,
        purpose: TokenPurpose::General,
        ..submitter.clone()
    }
}

/// A renewal may have gained roles or queues since. The credential still has only the old token's permissions.
fn renews(new: &Token, old: &Token) -> bool {
    let has_roles = old.roles.granted().all(|role| new.roles.allows(role));
    let has_queues =
        new.queues.is_empty() || (!old.queues.is_empty() && old.queues.iter().all(|queue| new.reaches(queue)));
    has_roles
        && has_queues
        && (&new.user, new.speaks_for_others) == (&old.user, old.speaks_for_others)
        && (&new.tenant, &new.run_as) == (&old.tenant, &old.run_as)
}
