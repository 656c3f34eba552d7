//! Decides whether the pool's commands get credentials.

use std::sync::Arc;

use raftq_types::access::job_credential::CredentialKey;

use super::PoolSession;
use crate::leader::queue_handle::QueueHandle;

impl<Q: QueueHandle> PoolSession<'_, Q> {
    /// Returns the key for the leases of the next claim.
    pub(super) fn credential_key(&self) -> Option<CredentialKey> {
        let is_kept_out = self.options.checks_local_users && self.runner.switches_user();
        let is_needed = self.queue.with_state(|state, _| state.needs_credentials(is_kept_out));
        is_needed.then(|| Arc::new(self.runner.credential_key()))
    }
}
