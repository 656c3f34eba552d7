//! The slot of one running job, which a waiting workflow can lend to other jobs.
//!
//! A slot consists of two permits, because an open offer holds the claim permits of all free slots. A lender therefore
//! continues as soon as it has a handler permit, and a surplus job that the offer then delivers returns to the cluster.

use std::{future::pending, sync::Arc};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{claim::Slot, session::Session, workflow::Workflow};

pub(super) struct JobSlot {
    claim: Option<Slot>,
    handler: Option<OwnedSemaphorePermit>,
}

impl JobSlot {
    pub fn new(session: &Session, claim: Slot) -> Self {
        Self { claim: Some(claim), handler: Arc::clone(&session.handler_slots).try_acquire_owned().ok() }
    }

    pub fn can_run_handler(&self) -> bool {
        self.handler.is_some()
    }

    /// Lends the slot and takes one back whenever the workflow asks for that.
    pub async fn serve(&mut self, session: &Session, workflow: &Workflow) -> ! {
        workflow.wait_for_loan().await;
        loop {
            Box::pin(self.lend_until_next_loan(session, workflow)).await;
        }
    }

    /// Returns the permit with which to claim a replacement, if the end of the handler has made room for one.
    pub fn vacate(self, session: &Session) -> Option<Slot> {
        drop(self.handler);
        self.claim.filter(|_| session.handler_slots.available_permits() > 0)
    }

    async fn lend_until_next_loan(&mut self, session: &Session, workflow: &Workflow) {
        let Self { claim, handler } = self;
        let lender = session.lenders.token();
        *handler = None;
        *claim = None;
        workflow.wait_for_slot_request().await;

        // The semaphores are fair, so a lender gets a slot before any new job does.
        let run = async {
            *handler = Some(acquire(&session.handler_slots).await);
            drop(lender);
            workflow.change(|run| run.regain_slot());
            workflow.wait_for_loan().await;
        };
        let reduce_claims = async {
            *claim = Some(acquire(&session.slots).await);
            pending::<!>().await;
        };

        tokio::select! {
            () = run => {}
            never = reduce_claims => never,
        }
    }
}

async fn acquire(semaphore: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    Arc::clone(semaphore).acquire_owned().await.expect("the semaphore is never closed")
}
