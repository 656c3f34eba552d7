//! Authorizes a job's children with that job's grant, regardless of which worker runs the job. Otherwise the user would
//! gain access to all of the worker's queues, and could not see the children.
//!
//! Also decides whether a request may speak for a job, or change it.

use std::sync::Arc;

use raftq_types::{
    access::{AuthMode, TokenId, denial::Denial},
    ids::JobId,
    job::{Job, Spec},
    refusal::Refusal,
};

use crate::{
    context::{ApplyContext, observe, permissions::RequestPermissions, view::RequestView},
    migrate::replay,
    query::{grants::GrantUse, job_credentials::narrow_to_job},
};

impl RequestView<'_> {
    /// Checks whether the request can change what a job or a schedule of `user` runs. The new code would have the old
    /// spec's grant, so the request must hold all of it.
    pub fn check_author(self, old: &Spec, user: Option<&str>) -> Result<(), Refusal> {
        if !self.state.rules().jobs_store_grants {
            return replay::submitter::check_author(self, user);
        }
        let Some(rights) = self.rights else { return Ok(()) };

        // A schedule's spec has no user.
        let old = Spec { submitted_by: user.map(Box::from), ..old.clone() };
        let is_sender = rights.sender.is_some_and(|sender| self.state.descends_from(self.rows, &old, sender));
        // A token that was narrowed since has narrowed its jobs too.
        let identity = rights.token_id.as_ref().map(|id| rights.token.identity(id));
        let is_submitter = identity.is_some() && self.state.responsible_token(self.rows, &old).as_ref() == identity;
        let holds_grant = || {
            let grant = self.state.stored_grant(&old, GrantUse::Submitter);
            rights.sender.is_none() && grant.is_held_by(&rights.token, old.forced_user.as_deref())
        };
        let is_allowed = is_sender || is_submitter || holds_grant();
        rights.enforce(if is_allowed { Ok(()) } else { Err(Refusal::Denied(Denial::WiderGrant)) })
    }

    /// Checks that a job's credential changes only that job and its descendants.
    pub fn check_relation(self, id: JobId) -> Result<(), Refusal> {
        let Some(sender) = self.rights.and_then(|rights| rights.sender) else { return Ok(()) };
        let descends = || self.spec(id).is_some_and(|spec| self.state.descends_from(self.rows, &spec, sender));
        if id == sender || descends() { Ok(()) } else { Err(Refusal::Denied(Denial::UnrelatedJob { id })) }
    }
}

impl ApplyContext<'_> {
    /// Runs `work` with a job's rights instead of the request's. `spec` is that job's spec, or a child's, which has the
    /// same grant.
    pub fn with_rights_of<T>(&mut self, spec: &Spec, purpose: GrantUse, work: impl FnOnce(&mut Self) -> T) -> T {
        if !self.state.rules().jobs_store_grants {
            return replay::submitter::with_rights_of(self, spec, purpose, work);
        }

        let grant = self.state.current_grant(self.rows, spec, purpose);
        if self.state.access.mode == AuthMode::Off {
            return self.with_unchecked_tenant(grant.tenant, work);
        }

        let user = spec.submitted_by.as_deref().unwrap_or_default();
        let token = grant.to_token(user);
        let rights = match purpose {
            GrantUse::Credential => RequestPermissions::for_job(narrow_to_job(&token, user)),
            GrantUse::Submitter => RequestPermissions::for_submitter(token),
        };
        let id = self.state.stored_grant(spec, purpose).token.clone();
        self.with_rights(id, Some(rights), work)
    }

    /// Like [`Self::with_rights_of`], for the steps of workflow `id`.
    pub fn with_submitter_of<T>(&mut self, id: JobId, work: impl FnOnce(&mut Self) -> T) -> T {
        let spec = self.spec(id).unwrap_or_else(|| Arc::new(Spec::of_ops(Vec::new())));
        self.with_rights_of(&spec, GrantUse::Submitter, work)
    }

    /// A token fixes the tenant even while nothing else is checked.
    pub(crate) fn with_unchecked_tenant<T>(
        &mut self,
        tenant: Option<Arc<str>>,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let request_tenant = std::mem::replace(&mut self.unchecked_token_tenant, tenant);
        let result = work(self);
        self.unchecked_token_tenant = request_tenant;
        result
    }

    /// Observe mode reports a denial under `token`.
    pub(crate) fn with_rights<T>(
        &mut self,
        token: Option<TokenId>,
        rights: Option<RequestPermissions>,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let is_observed = self.state.access.mode == AuthMode::Observe;
        let rights = if is_observed { rights.map(RequestPermissions::observe_only) } else { rights };

        let request_rights = std::mem::replace(&mut self.rights, rights);
        let result = work(self);
        let user_rights = std::mem::replace(&mut self.rights, request_rights);

        let observed_denial = user_rights.and_then(|rights| rights.observed_denial());
        if let Some((token, reason)) = token.zip(observed_denial) {
            observe::report_child_denial(self, token, reason);
        }
        result
    }

    /// Returns whether the job is running, and the request could decide its outcome anyway. Otherwise, any user could
    /// add a failure to another user's batch by naming one of its jobs.
    pub(super) fn can_submit_for(&self, id: JobId) -> bool {
        let holder = self.state.access.holders.get(&id);
        let is_holder = holder.zip(self.token_user()).is_some_and(|(holder, user)| **holder == **user);
        self.live_job(id).is_some_and(|job| job.lease().is_some() && (is_holder || self.can_change_job(job)))
    }

    /// Returns the error with which a drain rejects a submission. A running job can still submit, or it could not finish.
    pub fn drain_refusal(&self, sender: Option<JobId>) -> Option<Refusal> {
        let refusal = self.state.drain.refusal()?;
        let is_exempt = self.state.rules().drains_let_jobs_finish && sender.is_some_and(|id| self.can_submit_for(id));
        (!is_exempt).then_some(refusal)
    }

    pub(super) fn can_change_job(&self, job: &Job) -> bool {
        self.has_queue_access(&job.shape.queue) && self.can_change(job.id)
    }

    pub(super) fn changeable_job(&self, id: JobId) -> Option<Job> {
        self.find_unchecked(id).map(|found| found.job().clone()).filter(|job| self.can_change_job(job))
    }
}
