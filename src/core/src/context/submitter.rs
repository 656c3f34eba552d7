//! Authorizes child jobs as the user who submitted the parent, regardless of which worker runs the parent. Otherwise
//! the user would gain access to all of the worker's queues, and could not see the children. Applies since feature
//! level 5.
//!
//! Also decides whether a request may speak for a job, or change it.

use raftq_types::{
    access::{AuthMode, TokenId},
    ids::JobId,
    job::{Job, Spec},
    refusal::Refusal,
};

use crate::context::{ApplyContext, observe, permissions::RequestPermissions};

impl ApplyContext<'_> {
    /// Runs `work` with the permissions of a job's credential. `spec` is that job's spec, or a child's, which inherits
    /// the submitter and the token.
    pub fn with_credential_of<T>(&mut self, spec: &Spec, work: impl FnOnce(&mut Self) -> T) -> T {
        let user = spec.submitted_by.as_deref();
        if !self.state.rules().commands_have_credentials || self.state.access.mode == AuthMode::Off {
            return self.with_permissions_of(user, spec.token.as_ref(), work);
        }

        let access = &self.state.access;
        let token = spec.token.clone().or_else(|| Some(access.combined_token(user?)?.0));
        let rights = access.child_permissions(spec, self.wall()).map(RequestPermissions::for_job);
        self.with_rights(token, rights, work)
    }

    /// Runs `work` with the permissions of a job's submitter instead of the request's permissions. Since feature level
    /// 16, the job's submitting token limits them.
    pub fn with_permissions_of<T>(
        &mut self,
        user: Option<&str>,
        token: Option<&TokenId>,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let uses_token = self.state.rules().commands_have_credentials;
        let access = &self.state.access;
        if uses_token && access.mode == AuthMode::Off {
            let tenant = token.and_then(|id| access.tokens.get(id)?.tenant.clone());
            let request_tenant = std::mem::replace(&mut self.unchecked_token_tenant, tenant);
            let result = work(self);
            self.unchecked_token_tenant = request_tenant;
            return result;
        }
        if !self.state.rules().children_belong_to_submitter || access.mode == AuthMode::Off {
            return work(self);
        }

        let token = token.filter(|_| uses_token);
        let (token, rights) = user.and_then(|user| access.submitter_token(user, token)).unzip();
        self.with_rights(token, rights.map(RequestPermissions::for_submitter), work)
    }

    /// Like [`Self::with_permissions_of`], for the submitter of job `id`.
    pub fn with_submitter_of<T>(&mut self, id: JobId, work: impl FnOnce(&mut Self) -> T) -> T {
        let (user, token) = self.spec(id).map_or_default(|spec| (spec.submitted_by.clone(), spec.token.clone()));
        self.with_permissions_of(user.as_deref(), token.as_ref(), work)
    }

    /// Observe mode reports a denial under `token`.
    fn with_rights<T>(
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
