//! Finds the value that follows the first part of a key, which is where a scan of that prefix ends.

use std::sync::Arc;

use raftq_types::{
    ids::{JobId, WallMs},
    job::Status,
};

use super::search::SearchTerm;

pub(super) trait Successor: Sized {
    /// Returns the lowest value that is greater than this one, if there is one.
    fn successor(&self) -> Option<Self>;
}

impl Successor for u32 {
    fn successor(&self) -> Option<Self> {
        self.checked_add(1)
    }
}

impl Successor for u64 {
    fn successor(&self) -> Option<Self> {
        self.checked_add(1)
    }
}

impl Successor for JobId {
    fn successor(&self) -> Option<Self> {
        self.0.successor().map(Self)
    }
}

impl Successor for WallMs {
    fn successor(&self) -> Option<Self> {
        self.0.successor().map(Self)
    }
}

impl Successor for Arc<str> {
    fn successor(&self) -> Option<Self> {
        Some([&**self, "\0"].concat().into())
    }
}

impl Successor for SearchTerm {
    fn successor(&self) -> Option<Self> {
        match self {
            Self::Name(name) => name.successor().map(Self::Name),
            Self::Queue(queue) => queue.successor().map(Self::Queue),
            Self::Label(label) => label.successor().map(Self::Label),
            Self::Finished(_) | Self::Archived(_) => {
                let terms = Status::ALL.map(Self::Finished).into_iter().chain(Status::ALL.map(Self::Archived));
                terms.chain([Self::Label(Arc::default())]).filter(|term| term > self).min()
            }
        }
    }
}
