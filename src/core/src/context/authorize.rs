//! Authorizes API requests.
//!
//! [`run_authorized`] checks the role and the queues that the request specifies. Jobs that are specified by ID are
//! checked when the command looks them up with [`ApplyContext::find_authorized`]. A job outside the token's scope is
//! reported as not found.
//!
//! In observe mode, the same checks run but only record what they would have denied.

use std::sync::Arc;

use raftq_types::{
    access::{
        AuthMode, Role, Token, TokenId, TokenValidity,
        denial::Denial,
        job_credential::JobLease,
        permissions::{AccessAction, check_action, check_queue_scope, check_role},
    },
    applied::CommandResponse,
    command::Command,
    ids::{JobId, LeaseId, WallMs},
    job::{Job, Spec},
    refusal::{Refusal, StateCause},
};

use crate::{
    context::{ApplyContext, observe, permissions::RequestPermissions, view::RequestView},
    migrate::replay::pause_role,
    rows::{RowReader, WorkerRecord, keys},
    state::State,
};

/// Rejects an API request without a token while tokens are required. The node that admitted the request may not have
/// applied the change of the mode yet.
pub fn check_anonymous(context: &ApplyContext, command: &Command) -> Result<(), Refusal> {
    if matches!(command, Command::Anonymous(_)) && context.state.access.mode == AuthMode::Require {
        return Err(Refusal::Denied(Denial::Anonymous));
    }
    Ok(())
}

/// Runs a command with the permissions of the request's token.
pub fn run_authorized(
    context: &mut ApplyContext,
    id: &TokenId,
    command: &Command,
    dispatch: impl FnOnce(&mut ApplyContext, &Command) -> CommandResponse,
) -> CommandResponse {
    let is_observed = match mode_for(context.state, id) {
        AuthMode::Off => {
            let token = context.state.access.tokens.get(id).filter(|_| context.state.rules().keys_separate_work);
            let tenant = token.and_then(|token| token.tenant.clone());
            return context.with_unchecked_tenant(tenant, |context| dispatch(context, command));
        }
        AuthMode::Observe => true,
        AuthMode::Require | AuthMode::RequireApart | AuthMode::RequireSameUser => false,
    };

    match token_permissions(context.state, context.rows, context.wall(), id, command) {
        Ok(rights) => {
            context.rights = Some(if is_observed { rights.observe_only() } else { rights });
            let response = dispatch(context, command);
            if let Some(reason) = context.rights.take().and_then(|rights| rights.observed_denial()) {
                observe::report_denial(context, id, command, reason);
            }
            response
        }
        Err(denial) if is_observed => {
            observe::report_denial(context, id, command, denial.reason());
            dispatch(context, command)
        }
        Err(denial) => CommandResponse::Refused(Refusal::Denied(denial)),
    }
}

/// Returns the command of an API request if [`run_authorized`] would run it without denying or observing anything.
pub fn admitted_command<'a>(
    state: &State,
    rows: &dyn RowReader,
    wall: WallMs,
    request: &'a Command,
) -> Option<&'a Command> {
    match request {
        Command::Anonymous(command) => (state.access.mode != AuthMode::Require).then_some(command),
        Command::As(token, command) if mode_for(state, token) == AuthMode::Off => Some(command),
        Command::As(token, command) => token_permissions(state, rows, wall, token, command).is_ok().then_some(command),
        command => Some(command),
    }
}

/// Returns the command of an API request, and the permissions that [`run_authorized`] would enforce for it.
pub fn enforced_permissions<'a>(
    state: &State,
    rows: &dyn RowReader,
    request: &'a Command,
) -> Result<(&'a Command, Option<RequestPermissions>), Refusal> {
    match request {
        Command::As(token, command) if !matches!(mode_for(state, token), AuthMode::Off | AuthMode::Observe) => {
            let wall = state.counters.position.clocks.wall;
            let rights = token_permissions(state, rows, wall, token, command).map_err(Refusal::Denied)?;
            Ok((command, Some(rights)))
        }
        Command::As(_, command) | Command::Anonymous(command) => Ok((command, None)),
        command => Ok((command, None)),
    }
}

/// A job's credential is always enforced, because it can come from a local user that no node would otherwise admit. So
/// is a revocation.
fn mode_for(state: &State, id: &str) -> AuthMode {
    let is_revoked = || state.access.tokens.get(id).is_some_and(|token| token.revoked_at.is_some());
    let is_optional = state.access.mode != AuthMode::Require;
    if JobLease::from_token_id(id).is_some() || (is_optional && state.rules().jobs_store_grants && is_revoked()) {
        AuthMode::Require
    } else {
        state.access.mode
    }
}

fn find_token(state: &State, rows: &dyn RowReader, wall: WallMs, id: &str) -> Result<Arc<Token>, Denial> {
    match JobLease::from_token_id(id) {
        Some(lease) => Ok(state.access.job_permissions(&state.job_identity(rows, lease)?, wall)?.token),
        None => state.access.tokens.get(id).cloned().ok_or(Denial::Unknown),
    }
}

fn token_permissions(
    state: &State,
    rows: &dyn RowReader,
    wall: WallMs,
    id: &TokenId,
    command: &Command,
) -> Result<RequestPermissions, Denial> {
    let token = find_token(state, rows, wall, id)?;
    match token.state_at(wall) {
        TokenValidity::Valid => {}
        // An expired token can still finish work that it started. Otherwise an overlooked expiration date could waste
        // hours of computation.
        TokenValidity::Expired if matches!(command, Command::Leases { claim: None, .. }) => {}
        TokenValidity::Expired => return Err(Denial::Expired { at: token.expires_at.unwrap_or_default() }),
        TokenValidity::Revoked => return Err(Denial::Revoked { at: token.revoked_at.unwrap_or_default() }),
    }

    let (action, queues) = AccessAction::for_command(command);
    let action =
        if state.rules().operators_pause_queues { action } else { pause_role::required_action(command, action) };
    if enforces_cluster_scope(state, command) {
        check_action(&token, action)?;
    } else {
        check_role(&token, action)?;
    }
    queues.iter().try_for_each(|queue| check_queue_scope(&token, queue))?;

    let only_own = !token.roles.allows(action.requirement().for_all_users);
    let has_grants = state.rules().jobs_store_grants;
    let sender = JobLease::from_token_id(id).filter(|_| has_grants).map(|lease| lease.job);
    let token_id = sender.is_none().then(|| id.clone());
    let changes_jobs = has_grants && action == AccessAction::ChangeJobs && !is_signal_or_reconciliation(command);
    Ok(RequestPermissions { token, token_id, sender, changes_jobs, only_own, observed: None })
}

fn is_signal_or_reconciliation(command: &Command) -> bool {
    match command {
        Command::IfVersion { command, .. } | Command::Chunk { command, .. } => is_signal_or_reconciliation(command),
        Command::Signal { .. }
        | Command::SignalStep { .. }
        | Command::SignalByKey { .. }
        | Command::EndBatch { .. }
        | Command::ReplaceMembers { .. }
        | Command::ReplaceMembersFromJob { .. } => true,
        _ => false,
    }
}

/// Returns whether cluster-wide commands require access to all queues. Before feature level 6, only archiving by age
/// does. Observe mode always reports according to the newer rule.
fn enforces_cluster_scope(state: &State, command: &Command) -> bool {
    state.rules().cluster_actions_need_all_queues
        || state.access.mode == AuthMode::Observe
        || matches!(command, Command::Autoarchive(_))
}

impl RequestPermissions {
    /// Checks access to a job that the request specifies.
    pub fn check_job(&self, view: RequestView, job: &Job) -> Result<(), Refusal> {
        self.enforce(self.check_job_scope(view, job, self.only_own))?;
        if !self.changes_jobs {
            return Ok(());
        }

        if !self.token.has_all_queues() && view.spec(job.id).is_some_and(|spec| spec.is_cluster_notification()) {
            return self.enforce(Err(Refusal::NotFound { id: job.id }));
        }
        view.check_relation(job.id)
    }

    fn check_job_scope(&self, view: RequestView, job: &Job, only_own: bool) -> Result<(), Refusal> {
        let id = job.id;
        if !self.token.reaches(&job.shape.queue) {
            return Err(Refusal::NotFound { id });
        }
        if !only_own || self.is_own(view, id) {
            return Ok(());
        }

        if view.state.rules().invisible_jobs_do_not_exist && !self.token.roles.allows(Role::Read) {
            return Err(Refusal::NotFound { id });
        }
        Err(Refusal::Denied(Denial::OtherSubmitter { id }))
    }

    fn is_own(&self, view: RequestView, id: JobId) -> bool {
        // A gateway submits jobs as the user that it acts for.
        let acts_as_user = self.token.speaks_for_others && view.state.rules().gateway_acts_as_user;
        let user = if acts_as_user { view.principal } else { &*self.token.user };
        view.spec(id).is_some_and(|spec| spec.submitted_by.as_deref() == Some(user))
    }

    /// See [`RequestView::authorize_new_job`].
    fn check_new(&self, view: RequestView, queue: &str, unique: Option<&str>) -> Result<(), Refusal> {
        let denied = |denial: Denial| Refusal::Denied(denial.abbreviate(view.state.level));
        self.enforce(check_queue_scope(&self.token, queue).map_err(denied))?;
        let holder = unique.and_then(|unique| view.state.indexes.job_with_unique_key(unique));
        self.check_key_holder(holder.and_then(|id| view.live_job(id)))
    }

    fn check_key_holder(&self, holder: Option<&Job>) -> Result<(), Refusal> {
        let is_in_scope = holder.is_none_or(|job| self.token.reaches(&job.shape.queue));
        self.enforce(if is_in_scope { Ok(()) } else { Err(StateCause::UniqueKeyTaken.into()) })
    }

    /// See [`ApplyContext::check_schedule`].
    fn check_schedule(&self, context: &ApplyContext, name: &Arc<str>) -> Result<(), Refusal> {
        self.enforce(match context.read(keys::ScheduleSpec(name.clone())) {
            Some(spec) if !self.token.reaches(&spec.queue) => Err(Refusal::NoSchedule { name: (&**name).into() }),
            _ => Ok(()),
        })
    }

    /// Returns whether to record which user owns a lease or a worker. Since feature level 6, observe mode also records
    /// owners, because it could not report ownership denials otherwise.
    fn records_owners(&self, context: &ApplyContext) -> bool {
        self.observed.is_none() || context.state.rules().observe_mode_records_owners
    }
}

impl RequestView<'_> {
    /// Checks that the token has access to a new job's queue, and to any live job with the same unique key.
    pub fn authorize_new_job(self, queue: &str, unique: Option<&str>) -> Result<(), Refusal> {
        self.rights.map_or(Ok(()), |rights| rights.check_new(self, queue, unique))
    }

    /// Returns whether the job exists and is visible to the request's token. Depending on a job requires visibility,
    /// because a dependent reveals the job's outcome.
    pub fn is_visible(self, id: JobId) -> bool {
        let Ok(found) = self.find_authorized(id) else { return false };
        let Some(rights) = self.rights.filter(|_| self.state.rules().invisible_jobs_do_not_exist) else {
            return true;
        };
        let only_own = !rights.token.roles.allows(Role::Read);
        rights.enforce(rights.check_job_scope(self, found.job(), only_own)).is_ok()
    }

    /// Returns the ID to show in a response about another job. Since feature level 6, the ID is 0 if the job is not
    /// visible to the request's token.
    pub fn visible_id(self, id: JobId) -> JobId {
        let checks_scope =
            |rights: &&RequestPermissions| rights.observed.is_none() && self.state.rules().invisible_jobs_do_not_exist;
        let Some(rights) = self.rights.filter(checks_scope) else { return id };
        let only_own = !rights.token.roles.allows(Role::Read);
        let is_in_scope = |job: &Job| rights.check_job_scope(self, job, only_own).is_ok();
        let is_seen =
            self.live_job(id).is_some_and(is_in_scope) || self.finished_job(id).as_deref().is_some_and(is_in_scope);
        if is_seen { id } else { JobId(0) }
    }

    /// Returns whether an error can disclose the ID of a conflicting job. Before feature level 7, errors always do.
    pub fn can_disclose(self, id: JobId) -> bool {
        !self.state.rules().rejections_hide_invisible_jobs || self.visible_id(id) == id
    }
}

impl ApplyContext<'_> {
    pub fn token_tenant(&self) -> Option<&Arc<str>> {
        self.rights.as_ref().map_or(&self.unchecked_token_tenant, |rights| &rights.token.tenant).as_ref()
    }

    /// Gives the spec the tenant that the request's token fixes, if any.
    pub fn apply_token_tenant(&self, spec: &mut Arc<Spec>) {
        if let Some(tenant) = self.token_tenant().filter(|tenant| spec.tenant.as_ref() != Some(*tenant)) {
            Arc::make_mut(spec).tenant = Some(tenant.clone());
        }
    }

    pub fn is_administrator(&self) -> bool {
        self.rights.as_ref().is_none_or(|rights| rights.token.roles.allows(Role::Admin))
    }

    /// Checks access to the job that holds a new job's unique key. Returning the ID of an out-of-scope job would reveal
    /// that the job exists.
    pub fn check_key_holder(&self, holder: Option<&Job>) -> Result<(), Refusal> {
        self.rights.as_ref().map_or(Ok(()), |rights| rights.check_key_holder(holder))
    }

    /// Checks access to a schedule. A schedule whose queue is outside the token's scope is reported as not found.
    pub fn check_schedule(&self, name: &Arc<str>) -> Result<(), Refusal> {
        self.rights.as_ref().map_or(Ok(()), |rights| rights.check_schedule(self, name))
    }

    /// Returns whether a queue is in the token's scope. Use this to filter rather than to reject.
    pub fn has_queue_access(&self, queue: &str) -> bool {
        self.rights.as_ref().is_none_or(|rights| rights.observed.is_some() || rights.token.reaches(queue))
    }

    /// Returns whether the request can change a job that it affects only indirectly.
    pub fn can_change(&self, id: JobId) -> bool {
        let Some(rights) = self.rights.as_ref().filter(|rights| rights.observed.is_none()) else { return true };
        rights.token.roles.allows(Role::Operate) || rights.is_own(self.view(), id)
    }

    /// Checks permission for an indirect change that is about to be made. Observe mode records the denial.
    pub fn check_change(&self, id: JobId) -> Result<(), Refusal> {
        let Some(rights) = &self.rights else { return Ok(()) };
        let is_allowed = rights.token.roles.allows(Role::Operate) || rights.is_own(self.view(), id);
        rights.enforce(if is_allowed { Ok(()) } else { Err(Refusal::Denied(Denial::OtherSubmitter { id })) })
    }

    /// Checks that the specified lease is not held by another user or by the pool.
    pub fn check_holder(&self, job: &Job, lease: LeaseId) -> Result<(), Refusal> {
        let Some(rights) = &self.rights else { return Ok(()) };
        let is_current = job.lease().is_some_and(|current_lease| current_lease.id == lease);
        let is_denied = is_current && self.is_held_by_other(job);
        rights.enforce(if is_denied { Err(Refusal::Denied(Denial::OtherHolder)) } else { Ok(()) })
    }

    /// Returns whether the request can revoke the lease of a remote worker. An administrator can revoke any of them.
    pub fn can_revoke_lease(&self, job: &Job) -> bool {
        let is_remote = job.lease().is_some_and(|lease| lease.holder.leader_term.is_none());
        let Some(rights) = self.rights.as_ref().filter(|rights| rights.observed.is_none()) else { return is_remote };
        let is_permitted = rights.token.roles.allows(Role::Admin) || !self.is_held_by_other(job);
        is_remote && is_permitted && rights.token.reaches(&job.shape.queue)
    }

    fn is_held_by_other(&self, job: &Job) -> bool {
        let (Some(rights), Some(current_lease)) = (&self.rights, job.lease()) else { return false };
        let user = self.state.access.holders.get(&job.id);
        current_lease.holder.leader_term.is_some() || user.is_some_and(|user| **user != *rights.token.user)
    }

    /// Hides the current lease holder from another user in a stale lease error. Applies since feature level 5.
    pub fn redact_holder(&self, job: &Job, refusal: Refusal) -> Refusal {
        let reveals_holder = matches!(refusal, Refusal::StaleLease { .. }) && self.state.rules().private_workers;
        let is_judged = self.rights.as_ref().is_some_and(|rights| rights.observed.is_none());
        if reveals_holder && is_judged && self.is_held_by_other(job) {
            Refusal::Denied(Denial::OtherHolder)
        } else {
            refusal
        }
    }

    /// Returns the user of the request's token, who owns whatever the request registers.
    pub fn token_user(&self) -> Option<&Arc<str>> {
        self.rights.as_ref().filter(|rights| rights.records_owners(self)).map(|rights| &rights.token.user)
    }

    /// Returns whether the worker name is registered as a pool or by another user. A claim can use any name, so
    /// failures under that name must not be attributed to the registered worker. Applies since feature level 8.
    pub fn is_foreign_worker(&self, worker: &str) -> bool {
        let Some(user) = self.token_user().filter(|_| self.state.rules().foreign_workers_are_not_blamed) else {
            return false;
        };
        let workers = &self.state.workers;
        let is_pool = workers.all().get(worker).is_some_and(WorkerRecord::is_pool);
        is_pool || workers.owner(worker).is_some_and(|owner| *owner != **user)
    }

    /// Checks whether the request's token can change something that `owner` owns.
    pub fn check_owner(&self, owner: &str, refusal: impl FnOnce() -> Refusal) -> Result<(), Refusal> {
        let Some(rights) = &self.rights else { return Ok(()) };
        let is_allowed = *rights.token.user == *owner || rights.token.roles.allows(Role::Admin);
        rights.enforce(if is_allowed { Ok(()) } else { Err(refusal()) })
    }

    /// Records the user whose token claimed the job.
    pub fn record_holder(&mut self, job: JobId) {
        let Some(user) = self.token_user() else { return };
        let user: Box<str> = (&**user).into();
        self.state.changes.put(keys::HeldBy(job), user.clone());
        self.state.access.holders.insert(job, user);
    }
}

impl State {
    /// Clears the lease holder of a job. Since feature level 8, the user is retained if an attempt `ran` under the
    /// lease, because final output can still arrive and only that user is allowed to send it.
    pub fn clear_holder(&mut self, job: JobId, ran: Option<LeaseId>) {
        let Some(user) = self.access.holders.remove(&job) else { return };
        self.changes.delete(keys::HeldBy(job));
        if let Some(lease) = ran.filter(|_| self.rules().attempts_record_holder) {
            self.changes.put(keys::WasHeldBy(job, lease.0), user);
        }
    }
}
