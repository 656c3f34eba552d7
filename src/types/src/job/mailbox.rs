//! The part of a job's mailbox that stays in memory. The signals themselves are rows. Requires feature level 14.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{ids::JobId, job::Job};

/// The signals that a job has accepted and that its handler has not received.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mailbox {
    /// The job that had the mailbox first. Its ID keys the rows, so a handover moves none of them.
    pub id: JobId,
    /// The number of signals that have ever arrived, and how many of them had a deduplication key.
    pub arrivals: u64,
    pub keys: u64,
    /// The number of signals that no wait has taken, how many of them came with a spec, and their size.
    pub queued: u32,
    pub queued_with_spec: u32,
    pub queued_bytes: u64,
    /// The positions of the waits that have taken a signal whose receipt the worker has not confirmed.
    pub unread_waits: BTreeSet<u32>,
    /// Whether the job has read a signal, or one with a spec has arrived since the job was submitted. Otherwise, a
    /// successor would find what this job has already ignored, and the handovers would never end.
    pub is_active: bool,
}

/// How a signal arrived. A wait keeps this, so that it can return the signal to its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    pub number: u64,
    pub has_spec: bool,
}

impl Job {
    pub fn mailbox(&self) -> Option<&Mailbox> {
        self.extras().mailbox.as_deref()
    }

    /// Returns the job's mailbox, which is created if necessary.
    pub fn mailbox_mut(&mut self) -> &mut Mailbox {
        let id = self.id;
        self.extras_mut().mailbox.get_or_insert_with(|| Box::new(Mailbox { id, ..Mailbox::default() }))
    }

    /// See [`Mailbox::unread_waits`].
    pub fn unread_waits(&self) -> impl Iterator<Item = u32> {
        self.mailbox().into_iter().flat_map(|mailbox| &mailbox.unread_waits).copied()
    }

    pub fn has_unread_signals(&self) -> bool {
        self.mailbox().is_some_and(|mailbox| mailbox.queued > 0 || !mailbox.unread_waits.is_empty())
    }
}
