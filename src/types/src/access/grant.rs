//! The rights with which a job was submitted (docs/reference/security-model.md, Grants).

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{Role, Roles, Token, TokenId, TokenPurpose};
use crate::{
    ids::{JobId, WallMs},
    job::Spec,
};

/// The user of the requests that the leader makes itself, and so also the tenant of the cluster's notifications.
pub const LEADER_USER: &str = "raftq";
/// The source of a failure notification's first reason.
pub const NOTIFICATION_SOURCE: &str = "on_failure";

/// No queue has the empty name, so this pattern gives a scope that is empty. An empty list would permit all queues.
const NO_QUEUE: &str = "";

/// What a job may do. The spec's `submitted_by` and `forced_user` are the grant's user and its `run_as` user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The identity of the submitting token. Narrowing or revoking that token narrows the grant.
    pub token: Option<TokenId>,
    pub roles: Roles,
    /// An empty list permits all queues.
    pub queues: Vec<Arc<str>>,
    pub tenant: Option<Arc<str>>,
    /// The command whose credential has submitted the job, or one of the job's ancestors.
    pub sender: Option<JobId>,
}

impl Grant {
    /// The grant of a submission without a token.
    pub fn unrestricted() -> Self {
        Self { roles: Roles::from_roles([Role::Operate]), ..Self::default() }
    }

    /// The grant of a job that may do nothing but run.
    pub fn nothing() -> Self {
        Self { queues: vec![NO_QUEUE.into()], ..Self::default() }
    }

    pub fn of_token(id: &TokenId, token: &Token) -> Self {
        Self {
            token: Some(token.identity(id).clone()),
            roles: token.roles,
            queues: token.queues.clone(),
            tenant: token.tenant.clone(),
            sender: None,
        }
    }

    pub fn reaches(&self, queue: &str) -> bool {
        super::scope_reaches(&self.queues, queue)
    }

    /// Returns what remains of the grant under the current permissions of its token.
    pub fn narrowed_by(&self, token: &Token) -> Self {
        let is_shared = |role: &Role| self.roles.allows(*role) && token.roles.allows(*role);
        Self {
            roles: Roles::from_roles(Role::ALL.into_iter().filter(is_shared)),
            queues: shared_scope(&self.queues, &token.queues),
            tenant: token.tenant.clone().or_else(|| self.tenant.clone()),
            ..self.clone()
        }
    }

    /// Returns whether the token can do everything that a job with this grant and `run_as` user can.
    pub fn is_held_by(&self, token: &Token, run_as: Option<&str>) -> bool {
        let job_roles = [Role::Read, Role::Submit, Role::Operate];
        let has_roles = job_roles.into_iter().all(|role| token.roles.allows(role) || !self.roles.allows(role));
        let has_queues = if self.queues.is_empty() {
            token.has_all_queues()
        } else {
            self.queues.iter().all(|queue| **queue == *NO_QUEUE || token.reaches(queue))
        };
        let has_tenant = token.tenant.is_none() || token.tenant == self.tenant;
        let has_run_as = token.run_as.is_none() || token.run_as.as_deref() == run_as;
        has_roles && has_queues && has_tenant && has_run_as
    }

    /// Returns the grant in the form that the permission checks take.
    pub fn to_token(&self, user: &str) -> Token {
        let user: Arc<str> = user.into();
        Token {
            name: Box::default(),
            user: Arc::clone(&user),
            roles: self.roles,
            queues: if self.roles.allows(Role::Submit) { self.queues.clone() } else { vec![NO_QUEUE.into()] },
            speaks_for_others: false,
            run_as: None,
            digest: [0; 32],
            expires_at: None,
            revoked_at: None,
            created_at: WallMs(0),
            created_by: user,
            tenant: self.tenant.clone(),
            purpose: TokenPurpose::General,
            first: None,
            successor: None,
        }
    }
}

impl Spec {
    /// Returns whether the job runs the cluster's failure command. Such a job has no rights. It reports on a job of any
    /// queue, and its command can contain a secret, so only a token for all queues sees it.
    pub fn is_cluster_notification(&self) -> bool {
        let Some(grant) = &self.grant else {
            let is_notification = self.reasons.first().is_some_and(|reason| *reason.source == *NOTIFICATION_SOURCE);
            return is_notification && self.submitted_by.as_deref() == Some(LEADER_USER);
        };
        grant.roles == Roles::default()
    }

    /// Copies everything that decides what a job may do, except for its user.
    pub fn copy_grant(&mut self, source: &Self) {
        self.grant.clone_from(&source.grant);
        self.token.clone_from(&source.token);
        self.forced_user.clone_from(&source.forced_user);
    }
}

/// Returns the intersection of two lists of queue patterns.
pub fn shared_scope(first: &[Arc<str>], second: &[Arc<str>]) -> Vec<Arc<str>> {
    if first.is_empty() {
        return second.to_vec();
    }

    // Two patterns overlap only if one contains the other.
    let of_first = first.iter().filter(|pattern| super::scope_reaches(second, pattern));
    let of_second = second.iter().filter(|pattern| super::scope_reaches(first, pattern));
    let shared: BTreeSet<Arc<str>> = of_first.chain(of_second).cloned().collect();
    if shared.is_empty() { vec![NO_QUEUE.into()] } else { shared.into_iter().collect() }
}
