//! The tokens, the authentication mode, and the users that hold leases.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    access::{AuthMode, Role, Roles, Token, TokenId, TokenPurpose},
    ids::JobId,
};

use crate::rows::{RowReader, TypedRows, keys};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessState {
    /// One of [`AuthMode::ALL`].
    pub mode: AuthMode,
    /// Whether commands can run as the node's own user while tokens are required. `None` if the mode does not specify
    /// this, as is the case below feature level 5.
    pub same_user: Option<bool>,
    pub tokens: BTreeMap<TokenId, Arc<Token>>,
    /// The users whose tokens hold leases, by job.
    pub holders: BTreeMap<JobId, Box<str>>,
}

impl AccessState {
    /// The highest node ID that was reserved with a join token, or 0.
    pub fn last_reserved_node(&self) -> u64 {
        let reserved = self.tokens.values().filter_map(|token| match token.purpose {
            TokenPurpose::JoinNode { last_node } => Some(last_node),
            _ => None,
        });
        reserved.max().unwrap_or(0)
    }

    pub fn load(rows: &dyn RowReader) -> Self {
        let (mode, same_user) = rows.read(keys::AuthMode).unwrap_or_default().parts();

        let mut tokens = BTreeMap::new();
        rows.scan_all().for_each(|keys::Token(id), token| {
            tokens.insert(id, Arc::new(*token));
        });

        let mut holders = BTreeMap::new();
        rows.scan_all().for_each(|keys::HeldBy(job), user| {
            holders.insert(job, user);
        });

        Self { mode, same_user, tokens, holders }
    }

    /// Returns whether pools must not run commands that could read their node's files.
    pub fn requires_command_isolation(&self) -> bool {
        self.mode == AuthMode::Require && self.same_user == Some(false)
    }

    /// Returns whether a job of this user and token can submit to the queue. The leader checks this for failure hooks.
    pub fn can_submit(&self, user: Option<&str>, token: Option<&TokenId>, queue: &str) -> bool {
        let user = user.filter(|_| self.mode == AuthMode::Require);
        user.and_then(|user| self.submitter_token(user, token)).is_none_or(|(_, token)| token.reaches(queue))
    }

    /// Returns the permissions that a job's submitting token shares with the user's unrevoked tokens. The submitting
    /// token need not be valid, because a workflow must outlast a rotation of its user's tokens.
    pub fn submitter_token(&self, user: &str, id: Option<&TokenId>) -> Option<(TokenId, Token)> {
        let (first_id, combined) = self.combined_token(user)?;
        let Some(id) = id.filter(|id| self.can_act_as(id, Some(user))) else { return Some((first_id, combined)) };

        let own = &self.tokens[id];
        let is_shared = |role: &Role| own.roles.allows(*role) && combined.roles.allows(*role);
        let roles = Roles::from_roles(Role::ALL.into_iter().filter(is_shared));
        let queues = shared_scope(own, &combined);
        let tenant = own.tenant.clone().or_else(|| combined.tenant.clone());
        Some((id.clone(), Token { roles, queues, tenant, ..combined }))
    }

    /// Returns whether the token belongs to the user or to a gateway.
    pub fn can_act_as(&self, token: &str, user: Option<&str>) -> bool {
        self.tokens.get(token).is_some_and(|token| token.speaks_for_others || Some(&*token.user) == user)
    }

    /// Returns a synthetic token with the combined permissions of the user's tokens. Returns `None` if the user has no
    /// token and there is no gateway token, which means that the user's jobs predate required tokens or came from the
    /// admin socket.
    pub fn combined_token(&self, user: &str) -> Option<(TokenId, Token)> {
        // Work continues after its token expires, but not after its token is revoked.
        self.combine_tokens(user, |token| token.revoked_at.is_none())
    }

    /// Like [`Self::combined_token`], with the permissions of only the usable tokens.
    pub(crate) fn combine_tokens(&self, user: &str, is_usable: impl Fn(&Token) -> bool) -> Option<(TokenId, Token)> {
        let (own, others): (Vec<_>, Vec<_>) = self.tokens.iter().partition(|(_, token)| *token.user == *user);
        let user_tokens = if own.is_empty() {
            others.into_iter().filter(|(_, token)| token.speaks_for_others).collect()
        } else {
            own
        };

        let (id, first) = *user_tokens.first()?;
        let id = TokenId::clone(id);
        let first = Token::clone(first);

        let submits = |token: &&Arc<Token>| is_usable(token) && token.roles.allows(Role::Submit);
        let submitting: Vec<_> = user_tokens.into_iter().map(|(_, token)| token).filter(submits).collect();
        let queues = combined_scope(&submitting);
        let roles = Roles(submitting.iter().fold(0, |roles, token| roles | token.roles.0));

        // The user's tenant is fixed only if none of the user's tokens can choose it.
        let is_fixed = submitting.iter().all(|token| token.tenant.is_some());
        let tenant = submitting.first().and_then(|token| token.tenant.clone()).filter(|_| is_fixed);
        Some((id, Token { user: user.into(), roles, queues, speaks_for_others: false, tenant, ..first }))
    }
}

/// Returns the union of the tokens' queues. An empty list means all queues.
fn combined_scope(tokens: &[&Arc<Token>]) -> Vec<Arc<str>> {
    if tokens.is_empty() {
        // No queue has this name.
        return vec!["".into()];
    }
    if tokens.iter().any(|token| token.queues.is_empty()) {
        return Vec::new();
    }
    tokens.iter().flat_map(|token| token.queues.iter().cloned()).collect()
}

/// Returns the intersection of the tokens' queues. An empty list means all queues.
fn shared_scope(first: &Token, second: &Token) -> Vec<Arc<str>> {
    if first.queues.is_empty() {
        return second.queues.clone();
    }

    // Two patterns overlap only if one contains the other.
    let of_first = first.queues.iter().filter(|pattern| second.reaches(pattern));
    let of_second = second.queues.iter().filter(|pattern| first.reaches(pattern));
    let shared: BTreeSet<Arc<str>> = of_first.chain(of_second).cloned().collect();
    // No queue has the empty name.
    if shared.is_empty() { vec!["".into()] } else { shared.into_iter().collect() }
}
