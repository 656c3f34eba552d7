//! The tokens, the authentication mode, and the users that hold leases.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    access::{AuthMode, Role, Token, TokenId, TokenPurpose},
    ids::JobId,
};

use super::State;
use crate::rows::{RowReader, TypedRows, keys};

pub type Tokens = BTreeMap<TokenId, Arc<Token>>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessState {
    /// One of [`AuthMode::ALL`].
    pub mode: AuthMode,
    /// Whether commands can run as the node's own user while tokens are required. `None` if the mode does not specify
    /// this, as is the case below feature level 5.
    pub same_user: Option<bool>,
    pub tokens: Tokens,
    /// `None` while no token has changed at feature level 17.
    pub tokens_at_upgrade: Option<Arc<Tokens>>,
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

        let share = |(id, token): (TokenId, Token)| (id, Arc::new(token));
        let tokens_at_upgrade =
            rows.read(keys::TokensAtUpgrade).map(|all| Arc::new(all.into_iter().map(share).collect()));
        Self { mode, same_user, tokens, tokens_at_upgrade, holders }
    }

    /// Returns whether pools must not run commands that could read their node's files.
    pub fn requires_command_isolation(&self) -> bool {
        self.mode == AuthMode::Require && self.same_user == Some(false)
    }
}

impl State {
    /// Call this before a token changes, because the jobs from before feature level 17 keep the rights that they had.
    pub(crate) fn preserve_tokens_at_upgrade(&mut self) {
        if self.rules().jobs_store_grants && self.access.tokens_at_upgrade.is_none() {
            let tokens = self.access.tokens.iter().map(|(id, token)| (id.clone(), Token::clone(token)));
            self.changes.put(keys::TokensAtUpgrade, tokens.collect());
            self.access.tokens_at_upgrade = Some(Arc::new(self.access.tokens.clone()));
        }
    }

    /// Takes a token off the list. Its jobs keep what it permits, so only a token that permits nothing is forgotten.
    pub(crate) fn remove_token(&mut self, id: &TokenId) {
        self.changes.delete(keys::Token(id.clone()));
        let Some(token) = self.access.tokens.remove(id).filter(|_| self.rules().jobs_store_grants) else { return };

        let has_rights = token.revoked_at.is_none() && token.roles.allows(Role::Submit);
        let former = (has_rights || token.successor.is_some()).then(|| Box::new(Arc::unwrap_or_clone(token)));
        self.changes.set(keys::FormerToken(id.clone()), former);
    }
}
